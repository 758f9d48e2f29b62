# yaml-language-server: $schema=../../schemas/manifest.json
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: control-plane}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: cp-1}
spec: {address: 10.99.0.10}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: cp-2}
spec: {address: 10.99.0.11}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: cp-3}
spec: {address: 10.99.0.12}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: kubernetes-api}
spec:
  addresses: [10.99.0.100]
  activeActive: true             # every API server serves
  health: [{http: "https://localhost:6443/readyz", timeout: 1s}]
