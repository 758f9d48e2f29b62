# yaml-language-server: $schema=../../../schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: r3-a, labels: {rack: r3}}
spec:
  address: 10.99.0.14
