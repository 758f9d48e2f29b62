//! Several hosts pause at once, as the guests of one hypervisor do.

use rendezvip_sim::{Options, Script};

use crate::everyday::ms;
use crate::sweep::sample;

fn epochs(script: &Script) -> [u64; 3] {
    [0, 1, 2].map(|node| script.engine(node).unwrap().protocol().epoch())
}

/// All leases lapse, and old heartbeats wait in the sockets. A view that named the incarnations of
/// these heartbeats would end the new ones too. The seeds try different phases of the heartbeats.
#[test]
fn joint_pause_costs_one_lapse() {
    for seed in sample([3, 10, 13, 16, 18]) {
        let options = Options { seed, vips: 3, available: Some(0), ..Options::default() };
        let mut script = Script::new(&Options { loss: Some(0), ..options });
        script.power_cycle(1, ms(1_500));
        script.run(ms(2_500 + seed * 4));
        script.pause(0, ms(180));
        script.pause(2, ms(180));
        script.run(ms(230));
        let after_the_pause = epochs(&script);
        script.run(ms(1_500));
        assert_eq!(epochs(&script), after_the_pause, "seed {seed}");
        assert!((0..3).all(|vip| script.owner(vip).is_some()), "seed {seed}");
    }
}
