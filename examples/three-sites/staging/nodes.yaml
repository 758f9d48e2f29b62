# yaml-language-server: $schema=../../../schemas/manifest.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: staging-a}
spec: {address: 10.0.0.10}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: staging-b}
spec: {address: 10.0.0.11}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: staging-c}
spec: {address: 10.0.0.12}
