//! The notice below the page's heading, which names the nodes that report without a quorum.

use super::merge::leading;
use super::report::{FOLDER, Reports};
use super::subject::sentence;
use crate::Snapshot;
use crate::assessment::assess;
use crate::files::heading;
use crate::markdown::Markdown;

/// The start of the notice, which is one block quote.
const START: &str = "> **No quorum.** ";

/// Removes the notice from a page.
pub(super) fn remove(page: &mut String) {
    if let Some((title, rest)) = page.split_once("\n\n")
        && rest.starts_with(START)
        && let Some((_, body)) = rest.split_once("\n\n")
    {
        *page = format!("{title}\n\n{body}");
    }
}

/// Adds the notice to a page that has none.
pub(super) fn add(page: &mut String, reports: &Reports) {
    let Some((author, lead)) = leading(reports) else { return };
    let Some((title, body)) = page.split_once("\n\n") else { return };
    let newest = reports.values().max_by_key(|report| report.sequence);
    let is_body_current = lead.wrote_owners && newest.is_some_and(|report| report.wrote_owners);
    let source = match reports.len() {
        1 => format!("what {author} sees"),
        _ => "what these nodes report".to_owned(),
    };
    let mut notice = Markdown::new(START, &[]);
    if is_body_current {
        notice.add("This page shows {}.", &[&source]);
    } else {
        notice.add("The heading shows {}. **Everything below this notice is older.**", &[&source]);
    }
    notice.add("\n>\n", &[]);
    for (node, report) in reports {
        let file = Markdown::code(format!("{FOLDER}/{node}.yaml"));
        notice.add("> - {}: {} ({}).\n", &[&report.since, &sentence(node, &report.sees), &file]);
    }
    if !lead.wrote_owners {
        for problem in &lead.sees.problems {
            let message = Markdown::sentence(&problem.message);
            notice.add(">\n> **{}**: {}\n", &[&problem.reason, &message]);
        }
    }
    *page = format!("{title}\n\n{}\n{body}", notice.into_string());
}

/// Puts the verdict on `status` into the heading of an older page.
pub(super) fn replace_verdict(page: &mut String, status: &Snapshot) {
    let Some((cluster, _)) = heading(page) else { return };
    let Some((_, rest)) = page.split_once('\n') else { return };
    let verdict = Markdown::new(": {}", &[&assess(status).headline.trim_end_matches('.')]);
    *page = format!("# {cluster}{}\n{rest}", verdict.into_string());
}
