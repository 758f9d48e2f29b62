# yaml-language-server: $schema=../../../schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: witness}
spec:
  address: 10.99.0.13
  weight: 0                      # votes, and never owns an address
