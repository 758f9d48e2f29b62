//! `rendezvip init --bundle`: all manifests as one file, which the playbook copies to nodes that
//! follow no repository.

use std::path::Path;

use crate::shared::revision;
use rendezvip_manifest::{SourceFile, foreign, tree};
use rendezvip_types::failure::Failure;
use rendezvip_types::text;

/// Joins the documents that a node would read from `dir`. Those of other programs stay out, as they
/// may have secrets.
pub(super) fn of(dir: &Path) -> Result<String, Failure> {
    let listing = revision::read_disk(dir);
    let Some(desired) = listing.load().desired else {
        let message = format!("{} does not have the valid manifests of one cluster", dir.display());
        return Err(Failure::new("RV0680", message, "run `rendezvip validate` there"));
    };
    let mut bundle = String::new();
    for file in listing.files.iter().filter(|file| foreign::is_ours(&file.text)) {
        for document in documents(&text::lossy(&file.text)) {
            if document.contains("rendezvip/v1") {
                bundle += &document;
            }
        }
    }
    let joined =
        SourceFile { path: "manifests.yaml".to_owned(), text: bundle.clone().into_bytes() };
    let loaded = rendezvip_manifest::load(&[joined]);
    if loaded.desired != Some(desired) {
        let error = loaded.diagnostics.iter().find(|it| it.is_error());
        let reason = error.map_or("they would declare something else", |it| it.message.as_str());
        let message =
            format!("cannot join the manifests of {} into one file: {reason}", dir.display());
        return Err(Failure::new("RV0680", message, "let the nodes follow a git repository"));
    }
    Ok(bundle)
}

/// Splits a YAML file into documents, each with its start marker and a final line break.
fn documents(text: &str) -> Vec<String> {
    let mut documents = Vec::new();
    let mut current = "---\n".to_owned();
    let mut lines = tree::lines(text);
    lines.pop_if(|last| last.is_empty());
    for line in lines {
        if line.split([' ', '\t']).next() == Some("---") {
            documents.push(std::mem::take(&mut current));
        }
        current += line;
        current.push('\n');
    }
    documents.push(current);
    documents
}
