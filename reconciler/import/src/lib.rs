//! Importers: configurations of other programs, converted to manifests of rendezvip.
//!
//! In: keepalived.conf, or MetalLB's objects. Out: a [`draft::Draft`] with notes on everything that
//! is lost or differs. From NetBox's addresses: pools alone.
//! Not here: files on disk and the report (`import` of the command line).

pub mod conntrackd;
pub mod draft;
pub mod keepalived;
pub mod kubernetes;
pub mod metallb;
pub mod netbox;
pub mod outcome;
pub mod shell;
