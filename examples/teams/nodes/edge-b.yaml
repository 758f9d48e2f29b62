# yaml-language-server: $schema=../../../schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-b}
spec:
  address: 10.99.0.11
