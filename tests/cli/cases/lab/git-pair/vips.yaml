# Two hosts with a database, and the git server as a third vote.
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: pair}
spec: {tieBreaker: git}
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
metadata: {name: database}
spec: {addresses: [10.0.0.100], singleInstance: true, health: [primary]}
