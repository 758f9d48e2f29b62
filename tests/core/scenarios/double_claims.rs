//! Stalls after which a bystander sees both hosts of an `available` pair claim a VIP.

use rendezvip_manifest::desired::{Failback, IfAllFail};
use rendezvip_sim::{Options, Script};

use crate::everyday::{MANAGED, available_pair, ms};

fn pair() -> Script {
    Script::at_site(&Options { vips: 1, ..available_pair(1) }, MANAGED)
}

/// Lets time pass, and returns the number of milliseconds in which both hosts answered.
fn doubled_millis(script: &mut Script, millis: u64) -> u64 {
    let mut doubled = 0;
    for _ in 0..millis {
        script.run(ms(1));
        doubled += u64::from(script.answering(0).len() > 1);
    }
    doubled
}

/// The benchmark looks for owners from 15 s after the daemon's start. The VIP usually returns after
/// 11 s, but a lost lease restarts the wait.
#[test]
fn stall_delays_a_failback_without_overlap() {
    let mut script = pair();
    script.change_pools(|pool| pool.failback = Failback::After(ms(10_000)));
    let preferred = script.owner(0).unwrap();
    // `resume` ends the damping from the cluster's start.
    script.set_drained(preferred, false);
    script.stop(preferred, ms(2_000));
    assert_eq!(doubled_millis(&mut script, 6_500), 0);
    script.pause(preferred, ms(300));
    assert_eq!(doubled_millis(&mut script, 10_000), 0);
    assert_eq!(script.owner(0), Some(1 - preferred));
    assert_eq!(doubled_millis(&mut script, 1_500), 0);
    assert_eq!(script.owner(0), Some(preferred));
}

#[test]
fn silent_router_causes_no_second_owner() {
    let mut script = pair();
    script.change_pools(|pool| pool.if_all_fail = IfAllFail::TakeOver);
    script.blip(ms(4_500));
    assert_eq!(doubled_millis(&mut script, 11_000), 0);
}

/// The standby takes over from a stalled owner, and then stalls too. Its kernel answers until its
/// own lease ends, while the woken owner serves again.
#[test]
fn alternating_stalls_overlap_for_one_lease() {
    let mut script = pair();
    let owner = script.owner(0).unwrap();
    script.pause(owner, ms(400));
    script.run(ms(401));
    script.pause(1 - owner, ms(300));
    let doubled = doubled_millis(&mut script, 1_000);
    assert!((100..=250).contains(&doubled), "both answered for {doubled} ms");
}
