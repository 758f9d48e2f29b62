//! The rows of the comparison, and the rules by which they pass. Nothing here needs a lab, so
//! `tests/lab/comparison.rs` tests it.

pub(super) mod accepted;
pub(super) mod counts;
pub(super) mod rows;
pub(super) mod verdict;
