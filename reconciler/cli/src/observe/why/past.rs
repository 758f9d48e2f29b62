//! `rendezvip why VIP --at TIME`: the owner at a past time, and how it got the VIP.

use crate::observe::status_source::StatusSource;
use crate::shared::args::Format;
use crate::shared::exit::Exit;
use crate::terminal;
use rendezvip_agent::system::clock;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::WallTime;
use rendezvip_status::history::tenure::{State, Tenure};
use rendezvip_types::failure::Failure;
use rendezvip_types::vip::Vip;

/// Parses the value of `--at`.
pub(super) fn time(text: &str) -> Result<WallTime, String> {
    let now = clock::wall();
    let at = rendezvip_status::history::time(text, now)?;
    if at > now { Err(format!("that is in the future; it is {now} now")) } else { Ok(at) }
}

/// Prints the answer for each VIP. It is a failure if the history does not tell.
pub(super) fn print(
    source: &StatusSource,
    vips: &[Vip],
    at: WallTime,
    format: Format,
) -> Result<Exit, Failure> {
    let mut exit = Exit::Fine;
    for vip in vips {
        let tenure = source.tenure(*vip, at)?;
        if tenure.state == State::Unknown {
            exit = Exit::Bad;
        }
        terminal::print(&match format {
            Format::Human => human(&tenure),
            Format::Json => format!("{}\n", serde_json::json!(tenure)),
        });
    }
    if matches!(source, StatusSource::Branch(_)) && format == Format::Human {
        let reported = source.status()?.0.at;
        if reported < at {
            terminal::print(&format!(
                "This copy of the status branch ends at {reported}. Nodes report only changes; \
                 --fetch updates it.\n"
            ));
        }
    }
    Ok(exit)
}

fn human(tenure: &Tenure) -> String {
    let Tenure { vip, at, cause, .. } = tenure;
    let pool = tenure.pool.as_ref().map(|pool| format!(" of pool {pool}")).unwrap_or_default();
    let cause = printable(cause);
    let mut text = match (&tenure.owner, tenure.state) {
        (_, State::Unknown) => {
            return format!("The owner of {vip}{pool} at {at} is unknown: {cause}.\n");
        }
        (Some(owner), _) => format!("At {at}, {vip}{pool} was on {owner}.\n"),
        (None, _) => format!("At {at}, {vip}{pool} had no owner.\n"),
    };
    if let Some(since) = tenure.since {
        let from = tenure.from.as_ref().map(|from| format!(", before on {from}"));
        text += &format!("since: {since}{}\n", from.unwrap_or_default());
    }
    text.extend(tenure.until.map(|until| format!("until: {until}\n")));
    text + &format!("cause: {cause}\n")
}
