//! How keepalived gives up the addresses of its instances, and gets them back.
//!
//! In: the pools, each with its instances on all hosts, the master first in `prefer`. Out: a
//! [`Release`] for each step of the move.
//! Not here: the pools themselves (`keepalived`).
//!
//! The backups lose an instance first. If the master did, a backup would take the addresses over,
//! only to lose them again. So pools that move together have the same order of hosts.
//!
//! A block is removed by sed(1) if that finds exactly this block in the host's file, and else by a
//! person.

use std::collections::{BTreeMap, BTreeSet};

use super::files::FILE;
use super::identity::Named;
use super::routers::Member;
use crate::draft::{Action, Release, together};
use crate::shell::quoted;
use rendezvip_core::name::{NodeName, PoolName};
use rendezvip_core::phrase::some;
use rendezvip_core::vip::Vip;

/// Maximum number of blocks that a task names.
const NAMED: usize = 6;

/// Pools that move together, as they are in the same instances.
pub struct Moving<'a> {
    /// Their names.
    pub pools: Vec<PoolName>,
    /// Their VIPs.
    pub vips: BTreeSet<Vip>,
    /// The instances.
    pub members: Vec<Member<'a>>,
    /// The hosts, the master first.
    pub prefer: Vec<NodeName>,
}

/// The releases of all pools, in the order of the move.
pub fn all(all: &[Moving<'_>], hosts: &[Named]) -> Vec<Release> {
    let mut groups: Vec<Vec<&Moving<'_>>> = Vec::new();
    for together in together(all) {
        let start = groups.len();
        for one in together {
            match groups[start..].iter_mut().find(|group| group[0].prefer == one.prefer) {
                Some(group) => group.push(one),
                None => groups.push(vec![one]),
            }
        }
    }
    groups.iter().map(|group| of(group, hosts)).collect()
}

fn of(group: &[&Moving<'_>], hosts: &[Named]) -> Release {
    let prefer = &group[0].prefer;
    let files: Vec<(&NodeName, BTreeMap<String, Blocks>)> =
        prefer.iter().map(|node| (node, blocks(node, group, hosts))).collect();
    let backups_first = || files.iter().rev();
    let farewells = backups_first().filter_map(|(node, files)| {
        let own = files.iter().filter(|(_, blocks)| blocks.has_farewell);
        let commands: Vec<String> = own.flat_map(|(file, blocks)| blocks.silence(file)).collect();
        let task = "delete the `notify` lines of what moves. keepalived would run them with FAULT when it loses the instance, and some such \
                    scripts stop the service.";
        let commands = commands.into_iter().chain([RELOAD.to_owned()]);
        files.values().any(|blocks| blocks.has_farewell).then(|| action(node, task, commands))
    });
    let remove = backups_first().map(|(node, files)| {
        let commands = files.iter().flat_map(|(file, blocks)| blocks.remove(file));
        let task = format!(
            "remove {}.",
            each(files, |file, blocks| format!("{} from {file}", blocks.names()))
        );
        action(node, &task, commands.chain([RELOAD.to_owned()]))
    });
    let restore = files.iter().map(|(node, files)| {
        // keepalived may have been stopped for good after the last pool.
        let start = ["systemctl enable keepalived", "systemctl reload-or-restart keepalived"]
            .map(str::to_owned);
        let commands = files.iter().flat_map(|(file, blocks)| blocks.restore(file));
        let task = each(files, |file, blocks| {
            format!("{} back into {file}, from {}", blocks.names(), saved(file))
        });
        action(node, &format!("put {task}."), commands.chain(start))
    });
    Release {
        pools: group.iter().flat_map(|one| one.pools.iter().cloned()).collect(),
        actions: farewells.chain(remove).collect(),
        reverse: restore.collect(),
    }
}

const RELOAD: &str = "systemctl reload keepalived";

fn action(node: &NodeName, task: &str, commands: impl Iterator<Item = String>) -> Action {
    Action { node: Some(node.clone()), task: task.to_owned(), commands: commands.collect() }
}

/// The parts of a host's file that move.
#[derive(Default)]
struct Blocks {
    /// Names of whole blocks, by their keyword.
    whole: BTreeMap<&'static str, BTreeSet<String>>,
    /// Instances that keep other addresses, with the addresses that leave and those that stay.
    parts: BTreeMap<String, [Vec<String>; 2]>,
    has_farewell: bool,
    /// Whether only a person finds all of them.
    needs_editor: bool,
}

/// The blocks that move on a host, by the file that has them there.
fn blocks(node: &NodeName, group: &[&Moving<'_>], hosts: &[Named]) -> BTreeMap<String, Blocks> {
    let mut files: BTreeMap<String, Blocks> = BTreeMap::new();
    for one in group {
        let own: Vec<&Member<'_>> =
            one.members.iter().filter(|(at, _)| hosts[*at].name == *node).collect();
        for (_, instance) in &own {
            let blocks = files.entry(instance.place.on_host.to_string()).or_default();
            let is_moving = |vip: &&Vip| one.vips.contains(*vip);
            let stay = instance.vips.keys().filter(|vip| !is_moving(vip)).map(ToString::to_string);
            let stay: Vec<String> = stay.chain(instance.impossible.iter().cloned()).collect();
            let leave = instance
                .vips
                .keys()
                .filter(is_moving)
                .filter_map(|vip| instance.written.get(vip).cloned());
            let leave = leave.collect();
            blocks.has_farewell |= instance.has_farewell;
            blocks.needs_editor |= !instance.is_range || !is_word(&instance.name);
            if stay.is_empty() {
                blocks.whole.entry("vrrp_instance").or_default().insert(instance.name.clone());
            } else {
                blocks.parts.insert(instance.name.clone(), [leave, stay]);
            }
        }
        for group in own.iter().flat_map(|(at, instance)| hosts[*at].host.groups_of(&instance.name))
        {
            let blocks = files.entry(group.place.on_host.to_string()).or_default();
            blocks.whole.entry("vrrp_sync_group").or_default().insert(group.name.clone());
            blocks.needs_editor |= !group.is_range || !is_word(&group.name);
        }
        if own.is_empty() {
            // Only the host's address is known, from the file of a peer.
            let blocks = files.entry(FILE.to_owned()).or_default();
            blocks.whole.entry("vrrp_instance").or_default().insert(one.members[0].1.name.clone());
            blocks.needs_editor = true;
        }
    }
    files
}

fn is_word(name: &str) -> bool {
    name.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
}

impl Blocks {
    fn names(&self) -> String {
        let whole = self
            .whole
            .iter()
            .flat_map(|(keyword, names)| names.iter().map(move |name| format!("{keyword} {name}")));
        let whole = whole.map(|name| format!("`{name}`"));
        let part = |(name, [leave, stay]): (&String, &[Vec<String>; 2])| {
            format!(
                "{} of `vrrp_instance {name}` ({} stays there)",
                some(leave, NAMED),
                some(stay, NAMED)
            )
        };
        let all: Vec<String> = whole.chain(self.parts.iter().map(part)).collect();
        some(&all, NAMED)
    }

    /// The addresses of sed(1) for the lines of these blocks.
    fn ranges(&self) -> Vec<String> {
        let parts = self.parts.keys().cloned().collect::<BTreeSet<String>>();
        let parts = [("vrrp_instance", &parts)].into_iter().filter(|(_, names)| !names.is_empty());
        self.whole
            .iter()
            .map(|(keyword, names)| (*keyword, names))
            .chain(parts)
            .map(|(keyword, names)| range(keyword, names))
            .collect()
    }

    /// Deletes the `notify` lines.
    fn silence(&self, file: &str) -> Vec<String> {
        let delete = self.ranges().into_iter().map(|range| format!("{range}{{/^\\s*notify/d}}"));
        self.edit(file, delete.collect())
    }

    /// Deletes the blocks, and the addresses that leave the others.
    fn remove(&self, file: &str) -> Vec<String> {
        let whole = self.whole.iter().map(|(keyword, names)| format!("{}d", range(keyword, names)));
        let part = |(name, [leave, _]): (&String, &[Vec<String>; 2])| {
            let addresses =
                leave.iter().map(|address| literal(address)).collect::<Vec<_>>().join("|");
            format!(
                "{}{{/^\\s*({addresses})(\\s|\\/|$)/d}}",
                range("vrrp_instance", &[name.clone()].into())
            )
        };
        self.edit(file, whole.chain(self.parts.iter().map(part)).collect())
    }

    fn edit(&self, file: &str, scripts: Vec<String>) -> Vec<String> {
        let save = format!("cp -n {} {}", quoted(file), quoted(&saved(file)));
        let edit = match self.needs_editor {
            true => editor(file),
            false => format!("sed -i -E {} {}", expressions(scripts), quoted(file)),
        };
        vec![save, edit]
    }

    /// Copies the blocks from the saved file, in place of what is left of them.
    fn restore(&self, file: &str) -> Vec<String> {
        if self.needs_editor {
            return vec![editor(file)];
        }
        let parts: Vec<String> = self
            .parts
            .keys()
            .map(|name| format!("{}d", range("vrrp_instance", &[name.clone()].into())))
            .collect();
        let delete = (!parts.is_empty())
            .then(|| format!("sed -i -E {} {}", expressions(parts), quoted(file)));
        let print = self.ranges().iter().map(|range| format!("{range}p")).collect();
        let copy = format!(
            "sed -n -E {} {} >> {}",
            expressions(print),
            quoted(&saved(file)),
            quoted(file)
        );
        delete.into_iter().chain([copy]).collect()
    }
}

/// The lines from the first one of each of these blocks to the next `}` at the beginning of a line.
fn range(keyword: &str, names: &BTreeSet<String>) -> String {
    let names: Vec<String> = names.iter().map(|name| literal(name)).collect();
    let names = if names.len() == 1 { names.concat() } else { format!("({})", names.join("|")) };
    format!("/^{keyword} {names} /,/^}}/")
}

/// An address or a name as a regular expression.
fn literal(text: &str) -> String {
    text.replace('.', "\\.")
}

fn expressions(scripts: Vec<String>) -> String {
    match &scripts[..] {
        [only] => format!("'{only}'"),
        all => all.iter().map(|script| format!("-e '{script}'")).collect::<Vec<_>>().join(" "),
    }
}

fn each(files: &BTreeMap<String, Blocks>, text: impl Fn(&str, &Blocks) -> String) -> String {
    files.iter().map(|(file, blocks)| text(file, blocks)).collect::<Vec<_>>().join("; ")
}

fn editor(file: &str) -> String {
    format!("${{EDITOR:-vi}} {}", quoted(file))
}

/// The copy of a file. `include conf.d/*` would read one that is not hidden.
fn saved(file: &str) -> String {
    match file.rsplit_once('/') {
        Some((folder, name)) if file != FILE => format!("{folder}/.{name}.before"),
        _ => format!("{file}.before"),
    }
}

/// keepalived after the last pool.
pub fn end() -> Action {
    let task = "Stop keepalived on the hosts where it has nothing left to do, such as balancing connections.";
    Action {
        node: None,
        task: task.to_owned(),
        commands: vec!["systemctl disable --now keepalived".to_owned()],
    }
}
