# yaml-language-server: $schema=../../../schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: r1-a, labels: {rack: r1}}
spec:
  address: 10.99.0.10
