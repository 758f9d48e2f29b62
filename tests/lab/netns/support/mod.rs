//! Helpers of the tests.

pub mod debian;
pub mod namespace;
pub mod privileges;
pub mod repeats;
mod roles;
pub mod routers;
pub mod stages;
