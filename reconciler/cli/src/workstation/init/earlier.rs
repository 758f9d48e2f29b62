//! Converts the files that earlier versions of `init` wrote, mostly 0.2.0. Each function leaves a
//! converted file as it is.

use super::files;
use super::remote::Forge;
use rendezvip_types::digest::Digest;

/// The SHA-256 of the pipeline's files as 0.2.0 wrote them: the three workflows, and `comment.py`.
const UNEDITED: [&str; 4] = [
    "8aba14de0dab0c6b0e7e33092126d0fea88f91168b8680c2e89c706d96330655",
    "01dc0ecd705fdb0c119a23f1eea812db62c87f946c4c73f38f3cf084ffc82711",
    "6116a8b7773df5e91b3dd5a4b2cfdd28d8cd24d812a1f8bae3c5b02ab46856bc",
    "665967344a1485139eeff795b01e158057a29ec9177b0eea25a649ab5c14bbde",
];

/// The key of each setting in a current workflow, and its other key in the workflows of 0.2.0.
const SETTINGS: [(&str, &str); 6] = [
    ("runs-on", "runs-on"),
    ("branches", "branches"),
    ("DIR", "path"),
    ("FAIL_ON", "fail-on"),
    ("WAIT", "wait"),
    ("SETTLE", "settle"),
];

/// The value of `FAIL_ON` that 0.2.0 shipped. It gives way to the current default.
const SHIPPED_FAIL_ON: &str = "unserved";

/// The variables that keep git 3 from cloning in formats that libgit2 cannot read.
pub const GIT_FORMATS: [&str; 2] = ["GIT_DEFAULT_HASH: sha1", "GIT_DEFAULT_REF_FORMAT: files"];

/// The script beside the workflow for Gitea.
pub const GITEA_SCRIPT: &str = ".gitea/workflows/comment.py";

pub fn is_unedited(text: &str) -> bool {
    UNEDITED.contains(&Digest::of(text.as_bytes()).hex().as_str())
}

/// Returns the `current` workflow with the settings of the `old` one.
pub fn workflow(old: &str, current: &str) -> String {
    let mut text = current.to_owned();
    for (key, old_key) in SETTINGS {
        let Some(default) = value_of(current, key) else { continue };
        let Some(value) = value_of(old, key).or_else(|| value_of(old, old_key)) else { continue };
        if value != SHIPPED_FAIL_ON {
            text = text.replace(&format!(" {key}: {default}\n"), &format!(" {key}: {value}\n"));
        }
    }
    // The condition of the last job names the branch that the nodes follow.
    if let (Some(default), Some(condition)) = (last_job_condition(current), last_job_condition(old))
    {
        text = text.replace(default, condition);
    }
    text
}

/// Adds [`GIT_FORMATS`] to a workflow from before 0.6.0. `None` if the user has removed the
/// variable that they follow.
pub fn with_git_formats(workflow: &str, forge: Forge) -> Option<String> {
    if workflow.contains("GIT_DEFAULT_") {
        return Some(workflow.to_owned());
    }
    let last_variable = if forge == Forge::Gitlab { "GIT_DEPTH: " } else { "SETTLE: " };
    let mut converted = String::new();
    for line in workflow.split_inclusive('\n') {
        converted += line;
        let content = line.trim_start();
        if content.starts_with(last_variable) && line.ends_with('\n') {
            let indent = &line[..line.len() - content.len()];
            converted += &format!("{indent}# rendezvip reads only clones in these formats.\n");
            for variable in GIT_FORMATS {
                converted += &format!("{indent}{variable}\n");
            }
        }
    }
    (converted != workflow).then_some(converted)
}

fn last_job_condition(workflow: &str) -> Option<&str> {
    workflow.lines().rfind(|line| line.starts_with("    if: ") && line.contains("github.ref"))
}

/// The first value of a key that is on the key's own line.
pub fn value_of<'a>(yaml: &'a str, key: &str) -> Option<&'a str> {
    yaml.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(": "))
}

/// Points the schema line of a manifest to the repository's own copy.
pub fn manifest(path: &str, text: &str) -> String {
    let mut converted = String::new();
    for line in text.split_inclusive('\n') {
        match line.split_once("/rendezvip/rendezvip/main/schemas/") {
            Some((start, name)) if start.starts_with("# yaml-language-server:") => {
                converted += &files::schema_comment(path, name);
            }
            _ => converted += line,
        }
    }
    converted
}

/// Puts the repository's own collection first in the search path.
pub fn ansible_config(text: &str) -> String {
    if text.contains(files::COLLECTIONS) {
        return text.to_owned();
    }
    text.replace("\ncollections_path = ", &format!("\ncollections_path = {}:", files::COLLECTIONS))
}

/// Replaces the commands that copied ignored files to the nodes.
pub fn playbook(text: &str) -> String {
    const JOIN: &str = r#"find . \( -name '.?*' -o -path ./ansible \) -prune -o \( -name '*.yaml' -o -name '*.yml' \) -print0 |
          sort -z | xargs -0 awk 'FNR == 1 { print "---" } { print }'"#;
    text.replace(JOIN, "rendezvip init --bundle")
}
