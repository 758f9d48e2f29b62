//! How keepalived gives up the addresses of its instances, and gets them back.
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
use crate::shell::{is_plain_name, quoted};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// Maximum number of blocks that a task names.
const NAMED: usize = 6;

/// Pools that move together, as they are in the same instances.
pub(crate) struct Moving<'a> {
    /// The names of the pools.
    pub pools: Vec<PoolName>,
    /// The VIPs of the pools.
    pub vips: BTreeSet<Vip>,
    /// The instances.
    pub members: Vec<Member<'a>>,
    /// The hosts, the master first.
    pub prefer: Vec<NodeName>,
}

/// The releases of all pools, in the order of the move.
pub(crate) fn all(all: &[Moving<'_>], hosts: &[Named]) -> Vec<Release> {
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
    let master_first: Vec<(&NodeName, BlocksByFile)> =
        group[0].prefer.iter().map(|node| (node, blocks(node, group, hosts))).collect();
    let mut actions = Vec::new();
    for (node, files) in master_first.iter().rev() {
        actions.extend(delete_notify_lines(node, files));
    }
    for (node, files) in master_first.iter().rev() {
        actions.push(remove_blocks(node, files));
    }
    Release {
        pools: group.iter().flat_map(|one| one.pools.iter().cloned()).collect(),
        actions,
        reverse: master_first.iter().map(|(node, files)| restore_blocks(node, files)).collect(),
    }
}

const RELOAD: &str = "systemctl reload keepalived";

fn delete_notify_lines(node: &NodeName, files: &BlocksByFile) -> Option<Action> {
    let mut commands = Vec::new();
    for (file, blocks) in files {
        if blocks.has_farewell {
            commands.extend(blocks.silence(file));
        }
    }
    if commands.is_empty() {
        return None;
    }
    commands.push(RELOAD.to_owned());
    let task = "delete the `notify` lines of what moves. keepalived would run them with FAULT \
                when it loses the instance, and some such scripts stop the service.";
    Some(Action { node: Some(node.clone()), task: task.to_owned(), commands })
}

fn remove_blocks(node: &NodeName, files: &BlocksByFile) -> Action {
    let mut edits = Vec::new();
    let mut commands = Vec::new();
    for (file, blocks) in files {
        edits.push(format!("{} from {file}", blocks.names()));
        commands.extend(blocks.remove(file));
    }
    commands.push(RELOAD.to_owned());
    Action { node: Some(node.clone()), task: format!("remove {}.", edits.join("; ")), commands }
}

fn restore_blocks(node: &NodeName, files: &BlocksByFile) -> Action {
    let mut edits = Vec::new();
    let mut commands = Vec::new();
    for (file, blocks) in files {
        edits.push(format!("{} back into {file}, from {}", blocks.names(), saved(file)));
        commands.extend(blocks.restore(file));
    }
    // The operator may have disabled keepalived after the last pool.
    commands.push("systemctl enable keepalived".to_owned());
    commands.push("systemctl reload-or-restart keepalived".to_owned());
    Action { node: Some(node.clone()), task: format!("put {}.", edits.join("; ")), commands }
}

/// The blocks that move on one host, by the path of their file.
type BlocksByFile = BTreeMap<String, Blocks>;

/// The addresses of an instance that keepalived keeps in part.
struct Split {
    leaving: Vec<String>,
    staying: Vec<String>,
}

/// The parts of a host's file that move.
#[derive(Default)]
struct Blocks {
    /// Names of whole blocks, by their keyword.
    whole: BTreeMap<&'static str, BTreeSet<String>>,
    /// Instances that keep some of their addresses, by name.
    parts: BTreeMap<String, Split>,
    has_farewell: bool,
    /// Whether sed(1) cannot find one of the blocks, so that the operator must edit the file.
    needs_editor: bool,
}

/// The blocks that move on a host, by the file that has them there.
fn blocks(node: &NodeName, group: &[&Moving<'_>], hosts: &[Named]) -> BlocksByFile {
    let mut files: BlocksByFile = BTreeMap::new();
    for one in group {
        let own: Vec<&Member<'_>> =
            one.members.iter().filter(|(at, _)| hosts[*at].name == *node).collect();
        for (_, instance) in &own {
            let blocks = files.entry(instance.place.on_host.to_string()).or_default();
            let mut leaving = Vec::new();
            let mut staying = Vec::new();
            for (vip, spelling) in &instance.written {
                if one.vips.contains(vip) {
                    leaving.push(spelling.clone());
                } else {
                    staying.push(vip.to_string());
                }
            }
            staying.extend(instance.impossible.iter().cloned());
            blocks.has_farewell |= instance.has_farewell;
            blocks.needs_editor |= !instance.is_range || !is_plain_name(&instance.name);
            if staying.is_empty() {
                blocks.whole.entry("vrrp_instance").or_default().insert(instance.name.clone());
            } else {
                blocks.parts.insert(instance.name.clone(), Split { leaving, staying });
            }
        }
        for group in own.iter().flat_map(|(at, instance)| hosts[*at].host.groups_of(&instance.name))
        {
            let blocks = files.entry(group.place.on_host.to_string()).or_default();
            blocks.whole.entry("vrrp_sync_group").or_default().insert(group.name.clone());
            blocks.needs_editor |= !group.is_range || !is_plain_name(&group.name);
        }
        if own.is_empty() {
            // Only the host's address is known, from the file of a peer.
            let blocks = files.entry(FILE.to_owned()).or_default();
            let (_, instance) = one.members[0];
            blocks.whole.entry("vrrp_instance").or_default().insert(instance.name.clone());
            blocks.needs_editor = true;
        }
    }
    files
}

impl Blocks {
    fn names(&self) -> String {
        let mut all = Vec::new();
        for (keyword, names) in &self.whole {
            all.extend(names.iter().map(|name| format!("`{keyword} {name}`")));
        }
        for (name, split) in &self.parts {
            let leaving = some(&split.leaving, NAMED);
            let staying = some(&split.staying, NAMED);
            all.push(format!("{leaving} of `vrrp_instance {name}` ({staying} stays there)"));
        }
        some(&all, NAMED)
    }

    /// The addresses of sed(1) for the lines of these blocks.
    fn ranges(&self) -> Vec<String> {
        let mut ranges: Vec<String> =
            self.whole.iter().map(|(keyword, names)| range(keyword, names)).collect();
        if !self.parts.is_empty() {
            ranges.push(range("vrrp_instance", self.parts.keys()));
        }
        ranges
    }

    /// Deletes the `notify` lines.
    fn silence(&self, file: &str) -> Vec<String> {
        let delete = self.ranges().into_iter().map(|range| format!("{range}{{/^\\s*notify/d}}"));
        self.edit(file, delete.collect())
    }

    /// Deletes the blocks, and the addresses that leave the others.
    fn remove(&self, file: &str) -> Vec<String> {
        let mut scripts = Vec::new();
        for (keyword, names) in &self.whole {
            scripts.push(format!("{}d", range(keyword, names)));
        }
        for (name, split) in &self.parts {
            let instance = range("vrrp_instance", [name]);
            let addresses = literal(&split.leaving.join("|"));
            scripts.push(format!("{instance}{{/^\\s*({addresses})(\\s|\\/|$)/d}}"));
        }
        self.edit(file, scripts)
    }

    fn edit(&self, file: &str, scripts: Vec<String>) -> Vec<String> {
        let save = format!("cp -n {} {}", quoted(file), quoted(&saved(file)));
        let edit = if self.needs_editor {
            editor(file)
        } else {
            format!("sed -i -E {} {}", expressions(scripts), quoted(file))
        };
        vec![save, edit]
    }

    /// Copies the blocks from the saved file, in place of what is left of them.
    fn restore(&self, file: &str) -> Vec<String> {
        if self.needs_editor {
            return vec![editor(file)];
        }
        let parts: Vec<String> =
            self.parts.keys().map(|name| format!("{}d", range("vrrp_instance", [name]))).collect();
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
fn range<'a>(keyword: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| literal(name)).collect();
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
pub(crate) fn end() -> Action {
    let task = "Stop keepalived on the hosts where it has nothing left to do, such as balancing \
                connections.";
    Action {
        node: None,
        task: task.to_owned(),
        commands: vec!["systemctl disable --now keepalived".to_owned()],
    }
}
