//! Every kind of move in every kind of surroundings, over IPv4 and IPv6: each connection works or
//! is reset in time, and the plan predicts which.
//!
//! Each test is a row with one cluster. The quick tier has a sample without the time limits.

mod clients;
mod row;
mod surroundings;

use std::convert::identity;

use row::{Move, Row};
use surroundings::Surroundings;

use crate::in_an_idle_lab;
use crate::support::privileges;

fn with_spread(pool: String) -> String {
    pool + "  spread: flows\n"
}

fn without_failback(pool: String) -> String {
    pool.replace("{after: 1s}", "manual")
}

fn every_move(surroundings: Surroundings, edit: fn(String) -> String) {
    if !privileges::allows_rewrites() {
        return privileges::skip("the kernel refuses the rules by which nodes agree on a reset");
    }
    let Some(mut row) = Row::start(surroundings, edit) else { return };
    if surroundings.has_obstacle() {
        // Both nodes meet the obstacle. All later moves have the shorter limit.
        row.make(&[Move::Drain, Move::Failback]);
    }
    row.make(&[Move::Drain, Move::Failback, Move::Stop, Move::Start]);
    row.check_plan();
    row.make(&[Move::Commit, Move::FailedCheck]);
    row.assert_fates();
    row.assert_times();
}

/// No probe finds a filter in the network, so the first move of any kind has to.
fn first_move_behind_port_security(cause: Move, edit: fn(String) -> String) {
    let Some(mut row) = Row::start(Surroundings::PortSecurity, edit) else { return };
    row.make(&[cause]);
    row.assert_fates();
    row.assert_times();
}

fn sample(surroundings: Surroundings, cause: Move) {
    let Some(mut row) = Row::start(surroundings, identity) else { return };
    row.make(&[cause]);
    row.assert_fates();
}

#[test]
fn sample_drain_with_port_security() {
    in_an_idle_lab(|| sample(Surroundings::PortSecurity, Move::Drain));
}

#[test]
fn sample_commit_with_output_firewall() {
    in_an_idle_lab(|| sample(Surroundings::OutputFirewall, Move::Commit));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_plain_hosts() {
    in_an_idle_lab(|| every_move(Surroundings::Plain, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_rate_limit() {
    in_an_idle_lab(|| every_move(Surroundings::RateLimit, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_proxy_device() {
    in_an_idle_lab(|| every_move(Surroundings::ProxyDevice, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_port_security() {
    in_an_idle_lab(|| every_move(Surroundings::PortSecurity, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_output_firewall() {
    in_an_idle_lab(|| every_move(Surroundings::OutputFirewall, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_routing_rule() {
    in_an_idle_lab(|| every_move(Surroundings::RoutingRule, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_tc_redirect() {
    in_an_idle_lab(|| every_move(Surroundings::TcRedirect, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn moves_with_missing_modules() {
    in_an_idle_lab(|| every_move(Surroundings::MissingModules, identity));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn spread_with_plain_hosts() {
    in_an_idle_lab(|| every_move(Surroundings::Plain, with_spread));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn spread_with_proxy_device() {
    in_an_idle_lab(|| every_move(Surroundings::ProxyDevice, with_spread));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn spread_with_port_security() {
    in_an_idle_lab(|| every_move(Surroundings::PortSecurity, with_spread));
}

#[test]
#[ignore = "long: takes up to a minute"]
fn spread_with_output_firewall() {
    in_an_idle_lab(|| every_move(Surroundings::OutputFirewall, with_spread));
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn restart_meets_port_security() {
    in_an_idle_lab(|| first_move_behind_port_security(Move::Restart, without_failback));
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn commit_meets_port_security() {
    in_an_idle_lab(|| first_move_behind_port_security(Move::Commit, identity));
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn failed_check_meets_port_security() {
    in_an_idle_lab(|| first_move_behind_port_security(Move::FailedCheck, identity));
}
