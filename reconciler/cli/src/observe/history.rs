//! `rendezvip history`: what happened in the cluster, the same lines on every node.

use std::borrow::Cow;

use clap::Args;
use serde::Deserialize;

use crate::observe::status_source::StatusSourceArgs;
use crate::shared::args::Format;
use crate::shared::exit::Exit;
use crate::shared::paint::Paint;
use crate::terminal;
use rendezvip_agent::system::clock;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::history::record::Level;
use rendezvip_status::history::{Filter, Kind};

/// Show the cluster's failures, moves and commits, and the length of each outage
#[derive(Debug, Args)]
pub(crate) struct History {
    #[command(flatten)]
    source: StatusSourceArgs,
    /// Events after this time: an age such as `12h` or `7d`, or `2026-12-21T03:00:00Z`
    #[arg(long, value_name = "TIME", value_parser = |text: &str| checked("since", text))]
    since: Option<String>,
    /// Events before this time
    #[arg(long, value_name = "TIME", value_parser = |text: &str| checked("until", text))]
    until: Option<String>,
    /// Events of this node, and moves from and to it
    #[arg(long, value_parser = |text: &str| checked("node", text))]
    node: Option<String>,
    /// Events of this pool
    #[arg(long, value_parser = |text: &str| checked("pool", text))]
    pool: Option<String>,
    /// Events of this VIP
    #[arg(long, value_parser = |text: &str| checked("vip", text))]
    vip: Option<String>,
    /// Events of this kind, such as `died` or `moved`
    #[arg(long, value_parser = |text: &str| checked("kind", text))]
    kind: Option<String>,
    /// `incident` shows failures only, without planned changes
    #[arg(long, value_parser = |text: &str| checked("level", text))]
    level: Option<String>,
    /// The newest events, at most this many
    #[arg(long, value_name = "COUNT", value_parser = |text: &str| checked("limit", text))]
    limit: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The value, if the filter with this name accepts it.
fn checked(name: &str, text: &str) -> Result<String, String> {
    Filter::default().set(clock::wall(), name, text).map(|()| text.to_owned())
}

/// Runs the command.
pub(crate) fn run(args: &History) -> Exit {
    let source = match args.source.open() {
        Ok(source) => source,
        Err(error) => return terminal::fail(&error),
    };
    let conditions: Vec<(&str, String)> = [
        ("since", &args.since),
        ("until", &args.until),
        ("node", &args.node),
        ("pool", &args.pool),
        ("vip", &args.vip),
        ("kind", &args.kind),
        ("level", &args.level),
        ("limit", &args.limit),
        // The lines name only the first VIP.
        ("vips", &(args.format == Format::Human).then(|| "0".to_owned())),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value.clone()?)))
    .collect();
    let json = match source.history(&conditions) {
        Ok(json) => json,
        Err(failure) => return terminal::fail(&failure),
    };
    match serde_json::from_str(&json) {
        Ok(timeline) => {
            terminal::print(&match args.format {
                Format::Human => human(&timeline, Paint(terminal::colour())),
                Format::Json => json.trim_end().to_owned() + "\n",
            });
            Exit::Fine
        }
        Err(error) => terminal::fail(&source.unexpected(&error)),
    }
}

/// The part of a [`Timeline`](rendezvip_status::history::Timeline) that the lines show. A month has
/// tens of thousands of events, so their texts are not copied.
#[derive(Deserialize)]
struct Timeline<'a> {
    omitted: usize,
    #[serde(borrow)]
    events: Vec<Event<'a>>,
}

#[derive(Deserialize)]
struct Event<'a> {
    time: &'a str,
    kind: Kind,
    level: Level,
    #[serde(borrow)]
    incident: Cow<'a, str>,
    #[serde(borrow)]
    message: Cow<'a, str>,
}

/// The events as lines, oldest first. Consequences are indented below their cause.
fn human(timeline: &Timeline<'_>, paint: Paint) -> String {
    let mut text = match timeline.omitted {
        0 => String::new(),
        omitted => format!("({omitted} earlier events: raise --limit)\n"),
    };
    if timeline.events.is_empty() {
        text += "no events\n";
    }
    let mut incident: &str = "";
    for event in &timeline.events {
        let indent = if event.incident == incident { "  " } else { "" };
        incident = &event.incident;
        let message = printable(&event.message);
        let message = match (event.level, &event.kind) {
            (Level::Incident, Kind::Moved) => paint.fair(&message),
            (Level::Incident, _) => paint.bad(&message),
            (Level::Notice, _) => message.into_owned(),
        };
        stamp(&mut text, event.time);
        text.extend(["  ", indent, &message, "\n"]);
    }
    text
}

/// Appends `2026-12-21 03:00:00.250Z`: the same width for all times.
fn stamp(text: &mut String, time: &str) {
    let (date, time) = time.split_once('T').unwrap_or((time, ""));
    let (time, fraction) =
        if time.contains('.') { (time, "") } else { (time.trim_end_matches('Z'), ".000Z") };
    text.extend([date, " ", time, fraction]);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A branch name may contain a quotation mark.
    #[test]
    fn escaped_names_are_read() {
        let json = r#"{"omitted": 0, "events": [{"time": "2026-12-21T03:00:00Z", "kind": "refused", "level": "incident",
            "incident": "a\"b@sha1:12", "message": "a\"b@sha1:12 is refused"}]}"#;
        let text = human(&serde_json::from_str(json).unwrap(), Paint(false));
        assert_eq!(text, "2026-12-21 03:00:00.000Z  a\"b@sha1:12 is refused\n");
    }

    #[test]
    fn times_are_aligned() {
        let mut text = String::new();
        ["2026-12-21T03:00:00Z", "2026-12-21T03:00:00.250Z"]
            .iter()
            .for_each(|time| stamp(&mut text, time));
        assert_eq!(text, "2026-12-21 03:00:00.000Z2026-12-21 03:00:00.250Z");
    }
}
