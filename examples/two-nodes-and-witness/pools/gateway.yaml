# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: gateway}
spec:
  addresses: [10.99.0.1, 198.51.100.1]
  activeActive: true             # a router fails over at once
  interfaces: [lan0, wan0]
  together: true                 # inside and outside move as one
  prefer: [gw-a]
  failback: {after: 60s}
