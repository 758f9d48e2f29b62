# yaml-language-server: $schema=../../../schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: r2-b, labels: {rack: r2}}
spec:
  address: 10.99.0.13
