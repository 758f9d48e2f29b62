# yaml-language-server: $schema=../../../schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-b}
spec:
  address: "[fd99::11]:7847"
