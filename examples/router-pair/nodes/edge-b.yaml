# yaml-language-server: $schema=https://raw.githubusercontent.com/rendezvip/rendezvip/main/schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-b}
spec:
  address: 10.99.0.11
