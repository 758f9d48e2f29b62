# yaml-language-server: $schema=../../schemas/manifest.json
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: office}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: gate-a}
spec: {address: 10.99.0.10}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: gate-b}
spec: {address: 10.99.0.11}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: printer-pi}
spec:
  address: 10.99.0.12
  weight: 0                      # a witness: it votes and owns nothing
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: office}
spec:
  addresses: [10.99.0.100, 10.99.0.101]
