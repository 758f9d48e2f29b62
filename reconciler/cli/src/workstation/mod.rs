//! Commands for a workstation or a pipeline. They read or change the manifests in a clone.

pub(crate) mod annotation;
pub(crate) mod edit;
pub(crate) mod export;
pub(crate) mod findings;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod lab;
pub(crate) mod move_vip;
pub(crate) mod node;
pub(crate) mod plan;
pub(crate) mod preflight;
pub(crate) mod render;
pub(crate) mod report;
pub(crate) mod routers;
pub(crate) mod seats;
pub(crate) mod validate;
pub(crate) mod vip;
