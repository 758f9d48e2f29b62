"""A model of the cluster for the case `random_changes`: its state, changes, and the verdict."""
