//! Draws the script of an episode from a seed.

use sha2::{Digest as _, Sha256};

use crate::model::Model;
use crate::script::{HOSTS, Script, Step};

/// The values that commits give to the fields of a pool.
const SETTINGS: &[&str] = &[
    "activeActive false",
    "attach loopback",
    "attach none",
    "avoidBuggyIPs true",
    "coldStandby true",
    "description Shop",
    "failback manual",
    "failover {patience: 0s}",
    "failover {patience: 5s}",
    "gateway true",
    "handover {finish: 2s}",
    "handover {linger: 0s}",
    "handover {linger: 5s}",
    "health [ready]",
    "health [{http: 'http://localhost:9747/healthz', timeout: 1s, fall: 10}]",
    "ifAllFail release",
    "ifAllFail takeOver",
    "interfaces [eth0]",
    "names {10.99.0.100: shop.example.com}",
    "neighbours {ask: [10.99.0.240]}",
    "nodeSelector {matchLabels: {rack: left}}",
    "partition available",
    "prefer [a]",
    "prefer [b, a]",
    "singleInstance true",
    "source {to: [10.99.0.241/32]}",
    "spread clients",
    "spread flows",
    "suspend true",
    "together true",
    "virtualMac auto",
    "virtualMacs {10.99.0.100: '00:00:5e:00:01:33'}",
];

/// A kind of episode. Each list is separated by spaces, and a repeated word is drawn more often.
/// Few verbs make it likely that an episode combines related operations.
struct Flavour {
    name: &'static str,
    shapes: &'static str,
    /// The verbs of the lines that begin with `given`.
    setup: &'static str,
    /// The verbs of the first step, if they differ from those of the others.
    opening: Option<&'static str>,
    verbs: &'static str,
}

const FLAVOURS: [Flavour; 7] = [
    Flavour {
        name: "planned operations",
        shapes: "trio trio available-pair git-pair",
        setup: "set",
        opening: None,
        verbs: "set set set set unset unset rename add-vip move-vip remove-vip revert drain drain \
                resume restart stop start cordon uncordon weight add-node remove-node",
    },
    Flavour {
        name: "faults",
        shapes: "trio trio available-pair git-pair",
        setup: "set set check",
        opening: None,
        verbs: "kill start power-off boot pause flap isolate rejoin fail-check pass-check \
                flush-ruleset forge-down forge-up restart",
    },
    Flavour {
        name: "revisions",
        shapes: "trio available-pair available-pair",
        setup: "set",
        opening: Some("power-off power-off power-off power-off power-off stop break"),
        verbs: "add-vip add-vip break revert undo undo undo undo hold hold pass power-off boot \
                boot boot restart restart forge-down forge-up",
    },
    Flavour {
        name: "open connections",
        shapes: "trio trio available-pair",
        setup: "spread set",
        opening: None,
        verbs: "spread unset rename move-vip drain drain drain resume restart cordon revert",
    },
    Flavour {
        name: "commits during faults",
        shapes: "trio trio available-pair git-pair",
        setup: "set",
        opening: None,
        verbs: "set set unset rename move-vip remove-vip revert undo undo hold pass add-node \
                remove-node drain stop kill start power-off boot pause flap isolate rejoin",
    },
    // The earlier release keeps its faults, so this flavour avoids `spread` and stopped nodes.
    Flavour {
        name: "upgrades",
        shapes: "trio available-pair git-pair",
        setup: "downgrade",
        opening: None,
        verbs: "upgrade upgrade upgrade downgrade downgrade drain resume add-vip undo hold pass \
                pause",
    },
    Flavour {
        name: "directories",
        shapes: "directory-pair",
        setup: "check",
        opening: Some("add-vip add-vip only"),
        verbs: "add-vip only only restart restart power-off power-off power-off power-off boot \
                reinstall reinstall reinstall reinstall restore restore restore restore copy-files",
    },
];

/// A hash chain, so that no new version of a library changes what a seed means.
struct Dice([u8; 32]);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = Sha256::digest(self.0).into();
        usize::from(u16::from_be_bytes([self.0[0], self.0[1]])) % limit
    }

    fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> T {
        let mut items: Vec<T> = items.into_iter().collect();
        items.swap_remove(self.below(items.len()))
    }
}

/// The script of a seed. Consecutive seeds take turns among the flavours.
pub(crate) fn script(seed: u64) -> String {
    let dice = &mut Dice(Sha256::digest(seed.to_be_bytes()).into());
    let flavour = &FLAVOURS[(seed % FLAVOURS.len() as u64) as usize];
    let shape = dice.pick(flavour.shapes.split(' '));
    let mut text = format!("# Seed {seed}: {}\ncluster {shape}\n", flavour.name);
    let mut model = first_model(&text).expect("the shape is known");
    for _ in 0..dice.below(4) {
        let longer = format!("{text}given {}\n", draw_line(dice, flavour.setup, &model));
        if let Ok(next) = first_model(&longer) {
            model = next;
            text = longer;
        }
    }
    let mut steps_left = 2 + dice.below(5);
    let mut verbs = flavour.opening.unwrap_or(flavour.verbs);
    while steps_left > 0 {
        let mut step = Step::parse(&draw_line(dice, verbs, &model)).unwrap();
        if steps_left > 1 && step.operation.is_disruptive() && dice.below(3) == 0 {
            step = Step::parse(&format!("{} &", step.line)).unwrap();
        }
        if let Some(next) = model.after(&step) {
            model = next;
            text += &format!("{}\n", step.line);
            steps_left -= 1;
            verbs = flavour.verbs;
        }
    }
    text
}

fn first_model(text: &str) -> Result<Model, String> {
    Model::new(&Script::parse(text)?)
}

/// A line with one of these verbs. The model may refuse it.
fn draw_line(dice: &mut Dice, verbs: &str, model: &Model) -> String {
    let verb = dice.pick(verbs.split(' '));
    let host = dice.pick(HOSTS);
    let (name, pool) = dice.pick(&model.tip().pools);
    let unused = 110 + model.commits.len();
    match verb {
        "set" => format!("set {name} {}", dice.pick(SETTINGS)),
        "only" => format!("only {host} {}", draw_line(dice, "add-vip remove-vip", model)),
        "spread" => format!("set {name} spread {}", dice.pick(["flows", "clients"])),
        "check" => format!("set {name} health [ready]"),
        "unset" => {
            // The default failback would only make the episode longer.
            let fields = pool.fields.keys().map(String::as_str).filter(|it| *it != "failback");
            format!("unset {name} {}", dice.pick(fields.chain(["spread"])))
        }
        "rename" => format!("rename {name} {}", dice.pick(["web", "db", "shop", "mail"])),
        "break" => format!("break {name}"),
        "add-vip" => format!("add-vip {}{unused} {name}", dice.pick(["10.99.0.", "fd99::"])),
        "move-vip" => format!("move-vip {} {name}", dice.pick(model.tip().vips())),
        "remove-vip" => format!("remove-vip {}", dice.pick(&pool.vips)),
        "weight" => format!("weight {host} {}", dice.pick([0, 1, 5])),
        // Below the lease, around it, below the patience, and above it.
        "pause" | "flap" => format!("{verb} {host} {} ms", dice.pick([100, 700, 1500, 4000])),
        "revert" | "forge-down" | "forge-up" => verb.to_owned(),
        _ => format!("{verb} {host}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pool_field_is_drawn() {
        let schema: serde_json::Value =
            serde_json::from_str(include_str!("../../../schemas/vippool.json")).unwrap();
        let fields = schema["properties"]["spec"]["properties"].as_object().unwrap();
        let mut missing: Vec<&String> = fields.keys().collect();
        missing.retain(|field| !SETTINGS.iter().any(|it| it.starts_with(&format!("{field} "))));
        missing.sort();
        // Addresses have their own operations. The lab has no API server and no uplink.
        assert_eq!(missing, ["addresses", "services", "uplink"]);
        for setting in SETTINGS {
            first_model(&format!("cluster trio\ngiven set web {setting}")).unwrap();
        }
    }

    #[test]
    fn drawn_episodes_can_be_healed() {
        for seed in 0..300 {
            let text = script(seed);
            let mut model = first_model(&text).unwrap();
            for step in Script::parse(&text).unwrap().steps {
                model = model.after(&step).unwrap();
            }
            while let Some(step) = model.next_repair() {
                model = model.after(&step).unwrap();
            }
            assert!(model.is_complete() && model.due() == model.tip().vips(), "{text}");
        }
    }
}
