# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: dns}
spec:
  addresses: [10.99.0.53, "fd99::53"]
  activeActive: true             # clients may ask any resolver
  together: true                 # a resolver answers both or none
  health: [dns]
