# yaml-language-server: $schema=../../schemas/manifest.json
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: services}
spec:
  nodesFrom:
    kubernetes:
      matchLabels: {kubernetes.io/os: linux}
  # A new node moves only its own share of the addresses.
  placement: rendezvous
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: default}
spec:
  addresses: [10.99.0.100-10.99.0.119]
  services: {}
  # The pool survives the loss of most nodes. In a network partition, two nodes can answer.
  partition: available
