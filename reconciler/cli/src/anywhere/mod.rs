//! Commands that need neither a cluster nor a repository.

pub mod explain;
pub mod keygen;
pub mod manual;
pub mod replay;
pub mod schema;
pub mod simulate;
