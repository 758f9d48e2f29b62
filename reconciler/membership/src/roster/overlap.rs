//! Tells whether new voters can form a cluster while the nodes that they leave out may still run.

use std::collections::BTreeSet;

use rendezvip_types::name::NodeName;

/// Whether no earlier voters can have a majority once the voters `new` have one.
///
/// Every earlier set of voters contains `certain`, and has no running node outside `possible`. A
/// node that has written the new voters never supports earlier ones again.
pub fn rules_out_old_majority(
    new: &BTreeSet<NodeName>,
    certain: &BTreeSet<NodeName>,
    possible: &BTreeSet<NodeName>,
) -> bool {
    // The new cluster runs without a minority of its voters, which may join the other side.
    let minority = new.len().saturating_sub(1) / 2;
    let committed = new.intersection(certain).count().saturating_sub(minority);
    possible.len() <= committed * 2
}

#[cfg(test)]
mod tests {
    use super::super::fixture::names;
    use super::*;

    /// The rule passes exactly if no two majorities can be disjoint.
    #[test]
    fn rule_matches_all_majorities() {
        for size in 1..=15 {
            for running in 1..=size {
                let are_disjoint = (running / 2 + 1) + (size / 2 + 1) <= size;
                let old = names(1..=size);
                let passes = rules_out_old_majority(&names(1..=running), &old, &old);
                assert_eq!(passes, !are_disjoint, "{running} of {size}");
            }
        }
    }
}
