//! The source of the desired state: a branch in git, or a directory.
//!
//! In: a repository or a path. Out: commits and files. Not here: the choice of a revision
//! (`rendezvip_source`).

pub(crate) mod ancestry;
pub(crate) mod differing_files;
pub mod directory;
pub(crate) mod earlier_nodes;
pub mod git;
pub mod manifest_paths;
pub(crate) mod new_addresses;
pub(crate) mod origin;
pub mod own_cluster;
pub mod scan;
pub mod undo;
pub mod watch;
