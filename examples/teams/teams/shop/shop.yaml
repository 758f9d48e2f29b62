# yaml-language-server: $schema=../../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: shop}
spec:
  addresses: [10.99.0.128-10.99.0.129]
  activeActive: true
