# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: redis}
spec:
  addresses: [10.99.0.101]
  # A check in the node configurations, as a program has to ask Sentinel.
  health: [redis-primary]
  singleInstance: true
