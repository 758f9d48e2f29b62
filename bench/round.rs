//! One round: a fault, and its measurements by the client and the bystander.
//!
//! In: a healthy contender. Out: a row, and the contender healthy again. Not here: the choice of
//! rounds (`side_by_side`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use rendezvip_lab::bystander::{self, Seen};
use rendezvip_lab::frame::Form;
use rendezvip_lab::{LabError, now};
use rendezvip_types::time::Instant;

use crate::contender::{Contender, Fault, Runner};
use crate::report::FAILOVER_TIME;
use crate::results::Row;

/// How long the segment is watched after the service has recovered, which reveals a second owner.
const WATCH: Duration = Duration::from_millis(1_100);

/// Time limit of a contender. ucarp's defaults need some 4 s.
pub(crate) const PATIENCE: Duration = Duration::from_secs(15);

/// From this number of VIPs on, client and bystander watch only those of the victim, or they would
/// cause the load.
const MANY: usize = 100;

/// Time from the last change of the members until rendezvip uses its short lease.
pub(crate) const CLOSE_AFTER: Duration = Duration::from_secs(10);

/// Duration of the switch's outage.
const DARK: Duration = Duration::from_secs(2);

/// Delay before the fault of a round, spread evenly over a second for any number of rounds.
///
/// A contender recovers in step with its own timers. Without the delay, the fault would also
/// stay in step with them, always just after or just before a heartbeat.
pub(crate) fn out_of_step(number: usize) -> Duration {
    /// The golden ratio of a second, in microseconds: multiples of it fill a circle most evenly.
    const GOLDEN: usize = 618_034;
    Duration::from_micros(count(number * GOLDEN % 1_000_000))
}

/// Whole microseconds.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Strikes the contender, measures and repairs it. Returns false with the row if the contender did
/// not recover.
pub(crate) fn round(
    runner: &mut Runner,
    fault: Fault,
    number: usize,
) -> Result<(Row, bool), LabError> {
    let mut row = Row::new(
        runner.contender.name(),
        fault.name(),
        runner.vips.len(),
        runner.family.name(),
        number,
    );
    let victim = runner.busiest();
    if runner.contender == Contender::Rendezvip && fault == Fault::HostDeath {
        thread::sleep(CLOSE_AFTER);
        if let Some(millis) = runner.failover_millis(victim) {
            row = row.with(FAILOVER_TIME, millis.into());
        }
    }
    thread::sleep(out_of_step(number));
    let row = if fault == Fault::Switch {
        dark(runner, row)?
    } else {
        strike(runner, fault, victim, row)?
    };
    let well = runner.settle(PATIENCE * 2);
    Ok((row, well))
}

/// Time from the return of a failed switch until every VIP is claimed and answers.
fn dark(runner: &mut Runner, row: Row) -> Result<Row, LabError> {
    runner.strike(Fault::Switch, runner.busiest())?;
    thread::sleep(DARK);
    let start = now();
    runner.mend(Fault::Switch, runner.busiest())?;
    let claimed = runner.bystander.wait(PATIENCE, |who| who.len() == runner.vips.len()).is_some();
    if !claimed || !runner.client.answered(&runner.vips, PATIENCE) {
        return Ok(row.with("never", 1));
    }
    let back = micros(now().since(start));
    thread::sleep(WATCH);
    Ok(row
        .with("back_us", back)
        .with("overlaps", overlaps(runner, &runner.bystander.claims(start))))
}

/// Claims of a VIP that another node claimed at the same time.
///
/// Each owner answers every question, so the answers of two owners alternate. With a heartbeat of
/// 20 ms a VIP may move away and back within half a second without ever having two owners.
fn overlaps(runner: &Runner, claims: &[Seen]) -> u64 {
    count(bystander::overlaps(claims, runner.fresh().min(bystander::WINDOW)).len())
}

fn strike(
    runner: &mut Runner,
    fault: Fault,
    victim: &'static str,
    row: Row,
) -> Result<Row, LabError> {
    let (hit, mac) = (runner.vips_of(victim), runner.mac(victim));
    if runner.vips.len() > MANY {
        runner.focus(&hit);
        // Counting starts after the first answers at the new interval.
        thread::sleep(Duration::from_millis(300));
    }
    runner.client.mark();
    let start = now();
    runner.strike(fault, victim)?;
    let moved = runner.moved(&hit, victim, PATIENCE);
    thread::sleep(WATCH);
    let end = now();
    let mut report = runner.client.report();
    report.retain(|vip, _| hit.contains(vip));
    let claims = runner.bystander.claims(start);
    let mut row = row.with("hit", count(hit.len())).with("overlaps", overlaps(runner, &claims));

    let firsts = first(&claims, |one| one.claim.mac != mac);
    if moved {
        let outages = report.values().map(|one| micros(one.longest));
        row = row.with("outage_us", outages.clone().max().unwrap_or_default());
        row = row.with("outage_first_us", outages.min().unwrap_or_default());
        let worst = report.values().max_by_key(|one| one.longest).and_then(|one| one.began);
        row = row.with("outage_began_us", worst.map_or(0, |at| micros(at.since(start))));
        row = row.with("lost", report.values().map(|one| one.lost).sum());
        let taken = hit.iter().filter_map(|vip| firsts.get(vip)).map(|at| micros(at.since(start)));
        row = row.with("takeover_us", taken.clone().max().unwrap_or_default());
        row = row.with("takeover_first_us", taken.min().unwrap_or_default());
    } else {
        row = row.with("never", 1);
    }
    // How long the victim still claimed VIPs that another node had claimed.
    let second = claims.iter().filter(|one| one.claim.mac == mac);
    let second = second.filter_map(|one| {
        Some((one.at, *firsts.get(&one.claim.address).filter(|at| one.at > **at)?))
    });
    if let Some((last, since)) = second.max_by_key(|(at, since)| at.since(*since)) {
        row = row
            .with("second_us", micros(last.since(since)))
            .with("second_until_us", micros(last.since(start)));
        row = row.with("second_lasts", u64::from(end.since(last) < runner.fresh()));
    }
    if runner.vips.len() > MANY {
        runner.focus(&runner.vips);
    }

    let plugged = now();
    runner.mend(fault, victim)?;
    if fault == Fault::Cable {
        let announced = |from: Instant| {
            let claims = runner.bystander.claims(from);
            let firsts = first(&claims, |one| one.claim.form == Form::Announcement);
            hit.iter().map(|vip| firsts.get(vip).copied()).collect::<Option<Vec<Instant>>>()
        };
        while now().since(plugged) < PATIENCE {
            if let Some(last) = announced(plugged).and_then(|firsts| firsts.into_iter().max()) {
                row = row.with("back_us", micros(last.since(plugged)));
                break;
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
    Ok(row)
}

fn first(claims: &[Seen], which: impl Fn(&Seen) -> bool) -> BTreeMap<IpAddr, Instant> {
    let mut firsts = BTreeMap::new();
    for one in claims.iter().filter(|one| which(one)) {
        let at = firsts.entry(one.claim.address).or_insert(one.at);
        *at = one.at.min(*at);
    }
    firsts
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}
