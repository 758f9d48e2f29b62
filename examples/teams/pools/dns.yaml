# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: dns}
spec:
  addresses: [10.99.0.53]
  activeActive: true
