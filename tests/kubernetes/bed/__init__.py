"""The test bed: a network, a Kubernetes cluster, rendezvip's nodes, and clients."""
