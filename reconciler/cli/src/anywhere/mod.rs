//! Commands that need neither a cluster nor a repository.

pub(crate) mod explain;
pub(crate) mod keygen;
pub(crate) mod manual;
pub(crate) mod replay;
pub(crate) mod schema;
pub(crate) mod simulate;
