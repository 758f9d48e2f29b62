//! Health checks, and the services behind them.

mod causes;
mod checks;
pub(crate) mod declared_checks;
mod recipes;
mod redundancy;
