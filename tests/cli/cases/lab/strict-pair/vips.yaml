# Two hosts with a second path and another port. One pool needs a quorum.
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: pair}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: lb1}
spec: {address: "10.0.0.1:8000", otherAddresses: [172.16.0.1]}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: lb2}
spec: {address: "10.0.0.2:8000", otherAddresses: [172.16.0.2]}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: strict}
spec: {addresses: [10.0.0.100]}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: available}
spec: {addresses: [10.0.0.101], partition: available}
