//! Writes the journal that each node of a busy cluster has after a month.

use std::net::IpAddr;

use rendezvip_status::WallTime;
use rendezvip_status::history::{Journal, Kind, LogId, Record, VipList};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

const DAY_MS: u64 = 86_400_000;

/// Times that a health check fails each day. With these the journal is nearly full.
const FAILURES: u64 = 220;

/// The journal of `node` at `end`. Each day a check fails and passes all the time, which moves a
/// VIP away and back, and a node dies that has a third of all VIPs.
pub(crate) fn journal(node: &str, end: WallTime, pools: &[(String, Vec<IpAddr>)]) -> Journal {
    let name = |text: &str| NodeName::new(text).expect("a valid name");
    let list =
        |vips: &[IpAddr]| vips.iter().filter_map(|vip| Vip::new(*vip).ok()).collect::<VipList>();
    let mut journal =
        Journal::new(LogId { node: name(node), epoch: end.as_millis() - 30 * DAY_MS });
    let (flapping, vips) = &pools[0];
    let one = list(&vips[..1]);
    for day in 0..30 {
        let start = end.as_millis() - (30 - day) * DAY_MS;
        let record = |after: u64, kind, about: &str, cause: &str| {
            let record =
                Record::new(WallTime::from_millis(start + after), kind, Some(&name(about)));
            Record { cause: cause.to_owned(), ..record }
        };
        let moved = |after, from: &str, to: &str, cause: &str, pool: &str, vips: VipList| Record {
            from: Some(name(from)),
            pool: Some(PoolName::new(pool).expect("a valid name")),
            vips,
            unanswered_ms: Some(190),
            lingered: true,
            ..record(after, Kind::Moved, to, cause)
        };
        let life = format!("edge-a@{start}");
        journal.append(Record { key: life.clone(), ..record(0, Kind::Died, "edge-a", &life) });
        // Nobody can guess which VIPs a node has.
        let share = |vips: &[IpAddr], rest: usize| {
            let mine = vips
                .iter()
                .enumerate()
                .filter(|(at, _)| at.wrapping_mul(2_654_435_761) / 64 % 6 == rest);
            list(&mine.map(|(_, vip)| *vip).collect::<Vec<_>>())
        };
        for (pool, vips) in pools {
            for (rest, to) in [(0, "edge-b"), (1, "edge-c")] {
                for part in share(vips, rest).split(300) {
                    journal.append(moved(170, "edge-a", to, &life, pool, part));
                }
            }
        }
        journal.append(record(60_000, Kind::Joined, "edge-a", ""));
        for number in 0..FAILURES {
            let at = 120_000 + number * (DAY_MS - 300_000) / FAILURES;
            journal.append(record(at, Kind::CheckFailed, "edge-b", "edge-b@1").because("nginx"));
            journal.append(moved(at + 40, "edge-b", "edge-c", "edge-b@1", flapping, one.clone()));
            journal.append(record(at + 50_000, Kind::CheckPassed, "edge-b", "").because("nginx"));
            journal.append(moved(at + 51_000, "edge-c", "edge-b", "", flapping, one.clone()));
        }
    }
    journal
}
