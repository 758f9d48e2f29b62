//! Converts the configurations of other programs to manifests of rendezvip.
//!
//! [`keepalived`], [`metallb`] and [`netbox`] each read one format. The first two build a
//! [`draft::Draft`] of a cluster, with notes on everything that is lost or differs.
//!
//! An importer writes no files (`cli`), and knows nothing of a running cluster.

mod check_unit;
pub mod command_file;
mod delay_unit;
pub mod draft;
pub mod helm;
pub mod keepalived;
pub mod kubernetes;
pub mod metallb;
pub mod netbox;
pub mod outcome;
mod release_0_7;
pub mod shell;
mod unit_syntax;
pub mod units;
