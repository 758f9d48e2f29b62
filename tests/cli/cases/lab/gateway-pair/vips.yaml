# Two hosts that ask their default gateway.
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: pair}
spec: {tieBreaker: gateway}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: lb1}
spec: {address: 10.0.0.1}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: lb2}
spec: {address: 10.0.0.2}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec: {addresses: [10.0.0.100], partition: available, health: [{nextHop: default}]}
