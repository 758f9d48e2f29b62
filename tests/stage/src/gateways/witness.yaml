apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-c}
spec: {address: 10.99.0.12, weight: 0}
