# yaml-language-server: $schema=../../../schemas/manifest.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: berlin-a}
spec: {address: 10.1.0.10}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: berlin-b}
spec: {address: 10.1.0.11}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: berlin-c}
spec: {address: 10.1.0.12}
