//! Helpers of the tests.

pub(crate) mod debian;
pub(crate) mod namespace;
pub(crate) mod privileges;
pub(crate) mod repeats;
mod roles;
pub(crate) mod routers;
pub(crate) mod stages;
