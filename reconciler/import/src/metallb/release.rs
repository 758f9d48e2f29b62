//! How MetalLB stops announcing the addresses of a pool, and announces them again.
//!
//! The speakers announce a pool as long as an L2Advertisement covers it. The IPAddressPool stays:
//! without it, MetalLB would take the addresses away from their Services. Before 0.13 there were no
//! advertisements, and only the speakers themselves can be stopped.
//!
//! A cluster may have pools that no file has, and they must keep their advertisements. So a command
//! takes away a single name, or makes the advertisement skip pools with a label.

use super::objects::{Advertisement, Objects, Pool, Source};
use super::pool::Imported;
use super::selector::{json, plain, without};
use crate::draft::{Action, Draft, Release, together};
use rendezvip_manifest::selector::Selector;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::some;

/// Maximum number of pools that a task names.
const NAMED: usize = 6;

/// The label of pools that MetalLB must not announce any more.
const MOVED: &str = "rendezvip";

/// Adds the releases, in the order of the pools. Each rewrites the list of pools in an
/// advertisement, so the operator must undo them in reverse order.
pub(crate) fn all(imported: &[Imported<'_>], objects: &Objects, draft: &mut Draft) {
    let (old, new): (Vec<&Imported<'_>>, Vec<&Imported<'_>>) =
        imported.iter().partition(|it| it.from.is_announced());
    let mut moved: Vec<&str> = Vec::new();
    for group in together(&new) {
        draft.releases.push(release(group, &moved, objects));
        moved.extend(group.iter().map(|pool| pool.from.name.as_str()));
    }
    if !old.is_empty() && may_stop(&old, objects, draft) {
        let names = old.iter().flat_map(|it| it.names.clone()).collect();
        draft.releases.push(stop_speakers(names, objects.speakers.daemon_set.as_ref()));
    }
}

/// Takes a group of pools out of their advertisements. `moved_before` has the pools of earlier
/// steps.
fn release(group: &[&Imported<'_>], moved_before: &[&str], objects: &Objects) -> Release {
    let pools: Vec<&Pool> = group.iter().map(|it| it.from).collect();
    let mut moved = moved_before.to_vec();
    moved.extend(pools.iter().map(|pool| pool.name.as_str()));

    let mut commands = Vec::new();
    let mut reverse_commands = Vec::new();
    for advertisement in &objects.advertisements {
        if pools.iter().any(|pool| advertisement.covers(pool)) {
            commands.push(narrow(advertisement, &moved));
            reverse_commands.push(narrow(advertisement, moved_before));
        }
    }
    reverse_commands.retain(|command| !commands.contains(command));
    for pool in &pools {
        if objects.advertisements.iter().any(|it| it.covers_all() || it.finds(pool)) {
            let namespace = plain(&pool.namespace);
            let name = plain(&pool.name);
            let label = format!("kubectl -n {namespace} label ipaddresspool {name} {MOVED}");
            commands.push(format!("{label}=moved"));
            reverse_commands.push(format!("{label}-"));
        }
    }

    let names = some(pools.iter().map(|pool| &pool.name), NAMED);
    let mut stop =
        format!("MetalLB stops announcing all addresses of {names}. The IPAddressPool stays.");
    let mut start = format!("MetalLB announces {names} again.");
    // The files lack the advertisement, so the operator has to find it.
    if commands.is_empty() {
        stop = format!(
            "Take {names} out of the L2Advertisement that announces it, but keep its \
             IPAddressPool."
        );
        start = format!("Put {names} back into its L2Advertisement.");
    }
    Release {
        pools: group.iter().flat_map(|it| it.names.iter().cloned()).collect(),
        actions: vec![Action { node: None, task: stop, commands }],
        reverse: vec![Action { node: None, task: start, commands: reverse_commands }],
    }
}

/// The command after which an advertisement covers its pools except for those that have moved.
fn narrow(advertisement: &Advertisement, moved: &[&str]) -> String {
    let name = plain(&advertisement.name);
    let namespace = plain(&advertisement.namespace);
    let rest = advertisement.pools.iter().filter(|pool| !moved.contains(&pool.as_str()));
    let rest: Vec<String> = rest.map(|pool| format!("\"{}\"", plain(pool))).collect();
    let mut selectors: Vec<String> = advertisement
        .pool_selectors
        .iter()
        .map(|selector| json(&without(selector, MOVED)))
        .collect();
    if advertisement.covers_all() {
        selectors.push(json(&without(&Selector::default(), MOVED)));
    } else if rest.is_empty() && selectors.is_empty() {
        // Without pools and selectors, it would cover all pools.
        selectors.push(format!(r#"{{"matchLabels":{{"{MOVED}":"none"}}}}"#));
    }
    let selectors =
        if selectors.is_empty() { "null".to_owned() } else { format!("[{}]", selectors.join(",")) };
    let patch = format!(
        r#"{{"spec":{{"ipAddressPools":[{}],"ipAddressPoolSelectors":{selectors}}}}}"#,
        rest.join(",")
    );
    format!("kubectl -n {namespace} patch l2advertisement {name} --type merge -p '{patch}'")
}

/// Things to decide before the first pool moves.
pub(crate) fn decisions(is_on_demand: bool) -> Vec<Action> {
    let managed = "If Flux or Argo CD applies MetalLB's objects, it undoes the `kubectl` commands \
                   below. Then make the same changes in its repository.";
    let managed = Action { node: None, task: managed.to_owned(), commands: Vec::new() };
    if is_on_demand {
        return vec![managed];
    }
    let fixed = "These pools do not follow Kubernetes. To serve new Services too, as MetalLB \
                 does, import again with --services.";
    vec![Action { node: None, task: fixed.to_owned(), commands: Vec::new() }, managed]
}

/// MetalLB after the last pool.
pub(crate) fn end() -> Action {
    let task = "Keep MetalLB: its controller still assigns the addresses to Services.";
    Action { node: None, task: task.to_owned(), commands: Vec::new() }
}

/// Is everything that the speakers announce in these pools? Otherwise it must stay, and so must the
/// speakers.
fn may_stop(old: &[&Imported<'_>], objects: &Objects, draft: &mut Draft) -> bool {
    let is_legacy = |pool: &&Pool| pool.source == Source::Legacy;
    if let Some(pool) = old.iter().map(|it| it.from).find(is_legacy) {
        let reason = format!(
            "only stopping MetalLB's speakers would release AddressPool {}, and that ends all \
             announcements; first replace it with an IPAddressPool and an L2Advertisement, then \
             import again",
            pool.name
        );
        draft.leave_out("other addresses of MetalLB", pool.place.at(), reason);
        return false;
    }
    let Some(place) = &objects.old_bgp else { return true };
    let reason = "only stopping MetalLB's speakers would release the layer 2 pools, and that ends \
                  the BGP sessions too; first upgrade MetalLB to 0.13 or later, where each pool \
                  is released by itself, then import again";
    draft.leave_out("all layer 2 pools", place.at(), reason);
    false
}

/// `speaker` is the DaemonSet's namespace and name.
fn stop_speakers(pools: Vec<PoolName>, speaker: Option<&(String, String)>) -> Release {
    let stop = "Stop MetalLB's speakers. That ends all of its announcements, also of addresses \
                that are in no pool here.";
    Release {
        pools,
        actions: vec![Action {
            node: None,
            task: stop.to_owned(),
            commands: patch_speakers(speaker, r#""none""#),
        }],
        reverse: vec![Action {
            node: None,
            task: "Start MetalLB's speakers.".to_owned(),
            commands: patch_speakers(speaker, "null"),
        }],
    }
}

/// The commands that set the speakers' node selector `rendezvip` to `value`, which is JSON.
fn patch_speakers(speaker: Option<&(String, String)>, value: &str) -> Vec<String> {
    let mut commands = Vec::new();
    let (namespace, name) = match speaker {
        Some((namespace, name)) => (plain(namespace), plain(name)),
        None => {
            // Charts derive the name from that of the release, which their values do not have.
            let look = "kubectl get daemonsets -A -l app.kubernetes.io/component=speaker   # shows \
                        NAMESPACE and NAME";
            commands.push(look.to_owned());
            ("NAMESPACE".to_owned(), "NAME".to_owned())
        }
    };
    let patch = format!(
        r#"{{"spec":{{"template":{{"spec":{{"nodeSelector":{{"rendezvip":{value}}}}}}}}}}}"#
    );
    commands
        .push(format!("kubectl -n {namespace} patch daemonset {name} --type merge -p '{patch}'"));
    commands
}
