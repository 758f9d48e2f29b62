# yaml-language-server: $schema=../../../schemas/manifest.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: paris-a}
spec: {address: 10.2.0.10}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: paris-b}
spec: {address: 10.2.0.11}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: paris-c}
spec: {address: 10.2.0.12}
