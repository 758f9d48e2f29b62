apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: shop}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-a}
spec: {address: 10.1.0.11}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-b}
spec: {address: 10.1.0.12}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-c}
spec: {address: 10.1.0.13}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec: {activeActive: true, addresses: [10.1.0.100, 10.11.0.101]}
