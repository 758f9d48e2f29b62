# yaml-language-server: $schema=../../../schemas/node.json
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-a}
spec:
  address: "[fd99::10]:7847"
