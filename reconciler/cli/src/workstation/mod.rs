//! Commands for a workstation or a pipeline. They read or change the manifests in a clone.

pub mod annotation;
pub mod edit;
pub mod export;
pub mod findings;
pub mod import;
pub mod init;
pub mod lab;
pub mod move_vip;
pub mod node;
pub mod plan;
pub mod preflight;
pub mod render;
pub mod report;
pub mod routers;
pub mod seats;
pub mod validate;
pub mod vip;
