# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: proxy}
spec:
  # Any node can serve them. With two addresses in DNS, two nodes do.
  addresses: [10.99.0.102, 10.99.0.103]
  activeActive: true
  health: [{http: "http://node:8404/ready"}]
