//! The rows of the comparison, and the rules by which they pass. Nothing here needs a lab, so
//! `tests/lab/comparison.rs` tests it.

pub mod accepted;
pub mod counts;
pub mod rows;
pub mod verdict;
