//! The outcome of each directive of keepalived.conf(5), up to version 2.3.

use crate::outcome::Outcome::{Differs, Idle, Kept, Lost};
use crate::outcome::{Row, row};

/// Top-level directives.
pub(crate) const TOP: &str = "Top level";
/// Directives of `global_defs`.
pub(crate) const GLOBAL: &str = "global_defs";
/// Directives of `vrrp_instance`.
pub(crate) const INSTANCE: &str = "vrrp_instance";
/// Options of an address in `virtual_ipaddress`.
pub(crate) const ADDRESS: &str = "virtual_ipaddress, virtual_ipaddress_excluded";
/// Directives of `vrrp_sync_group`.
pub(crate) const GROUP: &str = "vrrp_sync_group";
/// Directives of `vrrp_script`.
pub(crate) const SCRIPT: &str = "vrrp_script";
/// Directives of `vrrp_track_process`.
pub(crate) const PROCESS: &str = "vrrp_track_process";
/// Directives of `track_file` at the top level.
pub(crate) const FILE: &str = "track_file";
/// The language itself.
const LANGUAGE: &str = "Language";

const MAIL: &str = "rendezvip sends no mail; use alerts on its metrics";
const SNMP: &str = "no SNMP; use /metrics with Prometheus";
const IPVS: &str = "rendezvip does not balance connections; keep keepalived or ipvsadm for IPVS";
const SCHEDULE: &str = "announcements have a fixed schedule: 0, 0.1, 1.1 and 3 s";
const USER: &str = "checks run as the user of the daemon unless `--root-checks` names them, and so \
    do hooks of other users than root";
const BFD: &str = "heartbeats are just as fast; if the neighbour is a router, add `{nextHop: \
    ADDRESS}` to `health` in the pool";
const NETWORK: &str = "no counterpart; put it into the system's network configuration";
const MASTER_HOOK: &str =
    "a systemd unit for root, or else `hooks.acquired`, if the instance has VIPs";
const BACKUP_HOOK: &str =
    "a systemd unit for root, or else `hooks.released`: the first of these that has a command";
const ANY_HOOK: &str = "a systemd unit for root, or else `hooks`, with the same arguments; the \
    state is MASTER or BACKUP";
const PRIORITIES: &str = "no counterpart, as no priority changes while a node runs";
const ROUTES: &str = "`hooks` in the node configuration, which set them while the node has the \
    VIPs; a router's default route also gives `uplink.gateways` and `gateway: true`";
const PATIENCE: &str = "`failover.patience`: keepalived's time to a takeover, up to 30 s";
const FIFO: &str = "no counterpart; use `hooks` in the node configuration";
const CHECK: &str = "a check in each node configuration, named under `health` in the pool";
const MAC: &str = "`virtualMac` in the pool keeps the MAC address, without an interface of its \
    own; name the interface below it in firewall rules";
const INTERFACES: &str = "a check of the interface's link in the node configuration, unless all \
    VIPs of the instance are on that interface";

/// The task for the operator if clients or scripts depend on a directive that is not carried over.
pub(crate) fn manual_step(keyword: &str) -> Option<&'static str> {
    Some(match keyword {
        "virtual_server" => {
            "rendezvip does not balance connections. Remove only the `vrrp_instance` blocks and \
             keep keepalived running, or replace the balancer first."
        }
        "static_ipaddress" | "static_routes" | "static_rules" => {
            "keepalived removes these when it stops. Put them into the host's network \
             configuration."
        }
        "startup_script"
        | "shutdown_script"
        | "notify_fifo"
        | "notify_fifo_script"
        | "vrrp_notify_fifo"
        | "vrrp_notify_fifo_script"
        | "notify_master_rx_lower_pri" => {
            "No node runs or feeds this script. Call it from a unit or a hook if you need it."
        }
        "net_namespace" | "vrf" | "no_accept" | "track_bfd" => {
            "It is not carried over. The note on this line has the remedy."
        }
        "interface_up_down_delays" | "dont_track_primary" => {
            "A node gives up the VIPs of an interface without a link, so a flap can move them \
             sooner than today. docs/faults.md says when `failover.patience` delays that. Also \
             raise the `fall` of each check of a link in hosts/."
        }
        _ => return None,
    })
}

/// All directives.
pub(crate) const SETTINGS: &[Row] = &[
    row(
        LANGUAGE,
        "include, includer, includem, includew, includeb, includea",
        Kept("read, also if the files were copied along with keepalived.conf"),
    ),
    row(
        LANGUAGE,
        "$NAME=value, ~SEQ, ~LST, ${_PWD}, ${_INSTANCE}, ${_HASH}, ${_BANG}",
        Kept("replaced by their values"),
    ),
    row(
        LANGUAGE,
        "${_ENV NAME}, ${_RANDOM}",
        Lost("only the host knows the value; the report names each setting that needs it"),
    ),
    row(LANGUAGE, "@name, @^name", Kept("one node for each name")),
    row(TOP, "vrrp_instance, vrrp_sync_group", Kept("a `VipPool`")),
    row(TOP, "vrrp_script, vrrp_track_process, track_file, vrrp_track_file", Kept(CHECK)),
    row(TOP, "global_defs", Kept("see below")),
    row(TOP, "virtual_server, virtual_server_group, SSL", Lost(IPVS)),
    row(TOP, "static_ipaddress, static_routes, static_rules, track_group", Lost(NETWORK)),
    row(TOP, "bfd_instance", Differs("replaced by heartbeats, which detect a dead node as fast")),
    row(
        TOP,
        "garp_group",
        Differs("`announce` in the node configuration limits the rate of announcements"),
    ),
    row(
        TOP,
        "interface_up_down_delays",
        Differs(
            "a node waits for about as long as others wait for a silent node before it gives up \
             the VIPs of an interface without a link",
        ),
    ),
    row(
        TOP,
        "net_namespace, net_namespace_ipvs",
        Lost("start the daemon in that namespace, with `NetworkNamespacePath=` in its service"),
    ),
    row(
        TOP,
        "linkbeat_interfaces, linkbeat_use_polling, namespace_with_ipsets, instance, use_pid_dir, \
         child_wait_time",
        Idle,
    ),
    row(
        GLOBAL,
        "router_id, lvs_id",
        Kept("the node's name, unless the file or `--nodes` has a better one"),
    ),
    row(
        GLOBAL,
        "default_interface",
        Kept("`interfaces` of VIPs without an interface; without it, eth0"),
    ),
    row(
        GLOBAL,
        "notification_email, notification_email_from, smtp_server, smtp_helo_name, \
         smtp_connect_timeout, smtp_alert, smtp_alert_vrrp, smtp_alert_checker, no_email_faults, \
         email_faults, no_checker_emails",
        Lost(MAIL),
    ),
    row(GLOBAL, "enable_snmp_*, enable_traps, snmp_*", Lost(SNMP)),
    row(GLOBAL, "enable_dbus, dbus_*", Lost("no D-Bus; use `rendezvip status --format json`")),
    row(GLOBAL, "lvs_*, nftables_ipvs*, checker_*, rs_init_notifies", Lost(IPVS)),
    row(
        GLOBAL,
        "startup_script, startup_script_timeout, shutdown_script, shutdown_script_timeout",
        Lost("no counterpart; use `ExecStartPre=` and `ExecStopPost=` in the service"),
    ),
    row(
        GLOBAL,
        "notify_fifo, notify_fifo_script, vrrp_notify_fifo, vrrp_notify_fifo_script, \
         vrrp_notify_priority_changes, fifo_write_vrrp_states_on_reload",
        Lost(FIFO),
    ),
    row(
        GLOBAL,
        "vrrp_startup_delay, vrrp_delay_after_boot",
        Differs(
            "the unit `rendezvip-start-delay.service` delays the daemon for this time at boot, \
             counted from `network-online.target`; a restart has no delay",
        ),
    ),
    row(
        GLOBAL,
        "vrrp_strict",
        Differs(
            "keepalived in strict mode drops packets to the VIPs unless the priority is 255; here \
             the owner accepts them",
        ),
    ),
    row(
        GLOBAL,
        "vrrp_garp_*, vrrp_gna_interval, vrrp_min_garp, vrrp_vmac_garp_intvl",
        Differs(SCHEDULE),
    ),
    row(GLOBAL, "script_user, enable_script_security, set_supplementary_groups", Differs(USER)),
    row(GLOBAL, "vrrp_down_timer_adverts", Kept(PATIENCE)),
    row(
        GLOBAL,
        "reload_time_file, reload_repeat, reload_file",
        Differs("every node loads a commit at the same moment"),
    ),
    row(
        GLOBAL,
        "vrrp_mcast_group4, vrrp_mcast_group6, vrrp_version, vrrp_skip_check_adv_addr, \
         vrrp_check_unicast_src, vrrp_higher_prio_send_advert, vrrp_lower_prio_no_advert, \
         vrrp_owner_ignore_adverts, v3_checksum_as_v2, vrrp_iptables, vrrp_ipsets, nftables*, \
         disable_local_igmp, vrrp_priority, vrrp_no_swap, vrrp_rt_priority, vrrp_cpu_affinity, \
         vrrp_rlimit_*, vrrp_netlink_*, vrrp_rx_bufs_*, vrrp_process_name, process_name, \
         process_names, process_monitor_*, bfd_*, max_auto_priority, min_auto_priority_delay, \
         dynamic_interfaces, use_symlink_paths, log_unknown_vrids, vmac_prefix, vmac_addr_prefix, \
         umask, random_seed, reload_check_config, include_check, config_save_dir, \
         tmp_config_directory, data_use_instance, state_*, stats_*, json_*, iproute_*",
        Idle,
    ),
    row(INSTANCE, "virtual_ipaddress, virtual_ipaddress_excluded", Kept("`addresses`")),
    row(
        INSTANCE,
        "interface",
        Kept(
            "`interfaces`, and a check of its link in the node configuration if VIPs are on \
             another interface",
        ),
    ),
    row(
        INSTANCE,
        "state, priority",
        Kept(
            "`prefer`, the order of the nodes; `failback: manual` if the best priorities are equal",
        ),
    ),
    row(INSTANCE, "virtual_router_id", Kept("tells which instances belong together")),
    row(INSTANCE, "unicast_src_ip, mcast_src_ip, unicast_peer", Kept("the addresses of the nodes")),
    row(
        INSTANCE,
        "nopreempt, preempt, preempt_delay",
        Kept(
            "`failback`, where keepalived uses them: not with `state MASTER`; `after` is the delay \
             plus keepalived's time to a takeover",
        ),
    ),
    row(INSTANCE, "track_script, track_process, track_file", Kept(CHECK)),
    row(INSTANCE, "track_interface", Kept(INTERFACES)),
    row(INSTANCE, "track_bfd", Lost(BFD)),
    row(INSTANCE, "notify_master", Kept(MASTER_HOOK)),
    row(INSTANCE, "notify_backup, notify_fault, notify_stop, notify_deleted", Kept(BACKUP_HOOK)),
    row(INSTANCE, "notify", Kept(ANY_HOOK)),
    row(INSTANCE, "notify_master_rx_lower_pri, notify_priority_changes", Lost(PRIORITIES)),
    row(INSTANCE, "advert_int, down_timer_adverts", Kept(PATIENCE)),
    row(
        INSTANCE,
        "authentication, auth_hmac",
        Differs("replaced by encryption; `rendezvip keygen` makes the key"),
    ),
    row(INSTANCE, "garp_*, vmac_garp_intvl", Differs(SCHEDULE)),
    row(
        INSTANCE,
        "strict_mode",
        Differs(
            "keepalived in strict mode drops packets to the VIPs unless the priority is 255; here \
             the owner accepts them",
        ),
    ),
    row(
        INSTANCE,
        "dont_track_primary",
        Differs("a node always gives up the VIPs of an interface without a link"),
    ),
    row(
        INSTANCE,
        "track_src_ip",
        Differs(
            "a node needs an address of its own on the interface of a VIP, unless the pool has an \
             `uplink`",
        ),
    ),
    row(INSTANCE, "use_vmac, use_vmac_addr", Differs(MAC)),
    row(
        INSTANCE,
        "use_ipvlan",
        Lost("the address is on the interface below it; name that interface in firewall rules"),
    ),
    row(INSTANCE, "vmac_xmit_base", Idle),
    row(INSTANCE, "vrf", Lost("VIPs in a VRF are not supported; use a network namespace")),
    row(INSTANCE, "virtual_routes, virtual_rules", Kept(ROUTES)),
    row(
        INSTANCE,
        "no_accept",
        Lost(
            "the owner accepts packets to a VIP; use `attach: none` if another program receives \
             them",
        ),
    ),
    row(INSTANCE, "lvs_sync_daemon_interface, lvs_sync_daemon_inteface", Lost(IPVS)),
    row(INSTANCE, "smtp_alert", Lost(MAIL)),
    row(
        INSTANCE,
        "accept, promote_secondaries, version, native_ipv6, debug, skip_check_adv_addr, \
         check_unicast_src, checksum_compatibility, old_unicast_checksum, v3_checksum_as_v2, \
         unicast_ttl, unicast_fault_no_peer, unicast_fault_no_peers, mcast_dst_ip, \
         higher_prio_send_advert, lower_prio_no_advert, owner_ignore_adverts, \
         timer_expired_backup, thread_timer_expired, no_virtual_ipaddress, kernel_rx_buf_size, \
         linkbeat_use_polling",
        Idle,
    ),
    row(
        ADDRESS,
        "dev",
        Kept(
            "`interfaces`; a second interface becomes the pool's `uplink` where possible, and any \
             other gets a pool of its own; an interface that keepalived makes counts as the one \
             below it",
        ),
    ),
    row(
        ADDRESS,
        "/prefix",
        Differs(
            "the interface gets the address as /32 or /128, without a route to the subnet; each \
             host needs an address of its own there, unless it is the pool's `uplink`; to \
             keep sending from an IPv6 VIP, add `source: {to: any}`",
        ),
    ),
    row(ADDRESS, "label", Lost("no labels; `ip -d addr` shows VIPs by their protocol 118")),
    row(
        ADDRESS,
        "scope, preferred_lft",
        Lost("a VIP has scope global, and is a source address only with `source`"),
    ),
    row(ADDRESS, "peer, home, autojoin, metric", Lost("no counterpart")),
    row(ADDRESS, "use_vmac", Differs(MAC)),
    row(ADDRESS, "brd, broadcast, no_track, noprefixroute, nodad, -nodad, mngtmpaddr", Idle),
    row(GROUP, "group", Kept("`together: true`")),
    row(GROUP, "track_script, track_process, track_file", Kept(CHECK)),
    row(GROUP, "track_interface", Kept(INTERFACES)),
    row(GROUP, "track_bfd", Lost(BFD)),
    row(GROUP, "notify_master", Kept(MASTER_HOOK)),
    row(GROUP, "notify_backup, notify_fault, notify_stop, notify_deleted", Kept(BACKUP_HOOK)),
    row(GROUP, "notify", Kept(ANY_HOOK)),
    row(GROUP, "notify_priority_changes", Lost(PRIORITIES)),
    row(GROUP, "smtp_alert", Lost(MAIL)),
    row(
        GROUP,
        "sync_group_tracking_weight",
        Kept("without it, scripts with a weight are left out, as keepalived ignores them"),
    ),
    row(GROUP, "global_tracking", Kept("the old name of `sync_group_tracking_weight`")),
    row(
        SCRIPT,
        "script, interval, timeout, rise, fall",
        Kept("`exec` or `process`, `interval`, `timeout`, `rise`, `fall`"),
    ),
    row(
        SCRIPT,
        "weight",
        Differs(
            "`fall` grows by the time of three adverts, and then a node releases its VIPs, \
             whatever the weight; `weight … reverse` negates the command",
        ),
    ),
    row(SCRIPT, "user", Differs(USER)),
    row(SCRIPT, "init_fail", Differs("a check fails until its first result, which counts at once")),
    row(PROCESS, "process", Kept("`process`")),
    row(
        PROCESS,
        "weight",
        Differs(
            "`fall` grows by the time of three adverts, and then a node releases its VIPs, \
             whatever the weight; `weight … reverse` negates the check",
        ),
    ),
    row(
        PROCESS,
        "param_match, full_command",
        Lost(
            "the check finds the process by its name only; an `exec` check with `pgrep -f` can \
             look at the whole command",
        ),
    ),
    row(PROCESS, "quorum, quorum_max", Kept("an `exec` check that counts the processes")),
    row(PROCESS, "delay, fork_delay, terminate_delay", Kept("`fall` and `rise`")),
    row(FILE, "file", Kept("an `exec` check of the number in the file")),
    row(
        FILE,
        "weight",
        Differs(
            "a node releases its VIPs once the file has lowered the priority for three adverts, by \
             any amount",
        ),
    ),
    row(
        FILE,
        "init_file",
        Differs("a missing file counts as 0; write another number into it when the host starts"),
    ),
];

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;
    use crate::keepalived::{ActiveActive, Files, import};
    use rendezvip_types::name::ClusterName;

    struct Text(String);

    impl Files for Text {
        fn read(&self, _: &Path) -> Result<String, String> {
            Ok(self.0.clone())
        }
        fn list(&self, _: &Path) -> Vec<String> {
            Vec::new()
        }
    }

    /// The notes of an import.
    fn notes(text: String) -> Vec<String> {
        let paths = [PathBuf::from("a.conf")];
        let cluster = ClusterName::new("c").unwrap();
        let draft =
            import(&Text(text), &paths, &[], cluster, ActiveActive::Only(&[]), &[]).unwrap();
        draft.notes.into_iter().map(|note| note.message).collect()
    }

    /// Whatever the table promises to say, the report says. Whatever it carries over is known to
    /// the code.
    #[test]
    fn report_follows_the_table() {
        for row in SETTINGS.iter().filter(|row| ![LANGUAGE, ADDRESS].contains(&row.within)) {
            // The note on a weight is at the place where an instance tracks the script.
            for name in row.names().filter(|name| *name != "weight") {
                let name = name.replace('*', "x");
                let text = match row.within {
                    TOP => format!("{name} x {{\n}}\n"),
                    block => format!("{block} x {{\n  {name}\n}}\n"),
                };
                let notes = notes(text);
                let has = |text: &str| notes.iter().any(|note| note.contains(text));
                assert!(!has("unknown in this place"), "{}: {name}: {notes:?}", row.within);
                match row.outcome {
                    Kept(_) => {}
                    Differs(text) | Lost(text) => {
                        assert!(has(text), "{}: {name}: {notes:?}", row.within)
                    }
                    Idle => assert!(has(&name), "{}: {name}: {notes:?}", row.within),
                }
            }
        }
        assert!(
            notes("vrrp_instance x {\n  prioritty 9\n}\n".to_owned())
                .iter()
                .any(|note| note.contains("unknown in this place"))
        );
    }
}
