//! The owner of each VIP: a pure function of the desired state and of the eligibility of the members.
//!
//! In: `Desired`, a [`node_eligibility::NodeEligibility`] for each member of a view. Out: owner and backups of each VIP, the reason why a
//! node is not eligible, and the moves between two states. Integers only, so that all nodes compute the same bits.
//! Not here: who is a member (`membership`), moving a VIP (`engine`).
//!
//! ```text
//! Desired ──▶ Ranking (once a generation) ──▶ place(members of the view) ─▶ Placement ──▶ moves
//!              order of nodes and base          first eligible by succession
//! ```
//!
//! Placement has no memory: two nodes with the same view compute the same owners. Former owners are part of the view, as claims in
//! the eligibilities. A node is *spare* for a pool that it waits for, keeps a pool *despite* failing checks, and lists the VIPs of
//! suspended pools that it has. The engine decides these claims.

mod eligibility;
mod explain;
pub mod generation;
mod hash;
mod kept;
mod moves;
pub mod node_eligibility;
mod place;
mod ranking;
pub mod senders;
pub mod spread;

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod promises;
#[cfg(test)]
mod vectors;

pub use eligibility::{Eligibility, Reason, eligibility, failing_count, interface_for, is_able, is_healthier};
pub use explain::{Candidate, Standing, explain};
pub use moves::{Cause, Move, State, moves};
pub use place::{Owners, Placement, place};
pub use ranking::{RankedVip, Ranking, cap};
