//! Importers: configurations of other programs, converted to manifests of rendezvip.
//!
//! An importer does no I/O. It returns the manifests, with notes on everything that is lost or
//! differs.

pub mod check_unit;
mod delay_unit;
pub mod draft;
mod earlier_units;
pub mod helm;
pub mod keepalived;
pub mod kubernetes;
pub mod metallb;
pub mod netbox;
pub mod outcome;
pub mod shell;
mod unit_syntax;
pub mod units;
