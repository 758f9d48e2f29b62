//! Health checks, and the services behind them.

mod causes;
mod checks;
pub mod declared_checks;
mod recipes;
mod redundancy;
