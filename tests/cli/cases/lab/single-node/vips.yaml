# One host.
apiVersion: rendezvip/v1
kind: Node
metadata: {name: solo}
spec: {address: "2001:db8::1"}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec: {addresses: ["2001:db8::100"]}
