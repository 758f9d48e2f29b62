"""A module for each case. Its function `run` starts with new workers that run kube-proxy."""
