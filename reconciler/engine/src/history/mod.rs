//! Derives the records of the history from an engine's reports and steps. The daemon and the
//! simulator both use it, so the simulator can judge the log of the status branch.

pub mod observer;
pub mod takeover_clock;
