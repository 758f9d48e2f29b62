//! A node has several problems at once: each of them is shown everywhere.

use std::time::Duration;

use rendezvip_engine::event::{AgentReport, Event};
use rendezvip_status::WallTime;
use rendezvip_types::note::{Note, Reason};

use crate::lan::{Lan, generation};

/// Another program changed a setting of the host, and an operator drains the node to mend that.
#[test]
fn drained_node_with_problem_is_drained() {
    let mut lan = Lan::serving(&generation(1));
    let setting = Note::new(Reason::HostSetting, "host setting: RV0322: arp_ignore is 8 on eth0");
    lan.step(
        0,
        Event::AgentReport(Box::new(AgentReport {
            notes: vec![setting.clone()],
            ..AgentReport::default()
        })),
    );
    let vip = *lan.held[0].iter().next().expect("it serves something");
    lan.step(0, Event::Drain);
    lan.run(Duration::from_secs(5));
    for node in 0..3 {
        let report = lan.report(node);
        let snapshot = report.snapshot(WallTime::default(), Vec::new());
        let member = &snapshot.members[0];
        assert!(!member.takes_vips(), "{member:?}");
        assert_eq!(
            member.notes().map(|note| &note.reason).collect::<Vec<_>>(),
            [&Reason::Drained, &Reason::HostSetting]
        );
        assert!(member.more_notes.iter().eq([&setting]), "{member:?}");
        let rank = report
            .ranking(vip)
            .into_iter()
            .find(|rank| rank.node == member.node)
            .expect("it is declared");
        assert_eq!(
            (rank.eligible, &rank.reason),
            (false, &member.note.as_ref().expect("a note").message)
        );
    }
}
