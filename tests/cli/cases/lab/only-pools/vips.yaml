# Pools of every kind, without a Cluster and without Nodes.
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: unattached}
spec: {addresses: [10.0.0.100], attach: none, prefer: [lb1]}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: spread}
spec: {addresses: [10.0.0.101], spread: flows}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: virtual}
spec: {addresses: [10.0.0.102], virtualMac: auto}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: frozen}
spec: {addresses: [10.0.0.103], suspend: true}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: vlan}
spec: {addresses: [192.0.2.0/30], interfaces: [bond0.20], nodeSelector: {matchLabels: {role: edge}}}
