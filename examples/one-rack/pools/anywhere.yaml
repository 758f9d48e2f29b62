# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: anywhere}
spec:
  addresses: [10.99.0.100-10.99.0.109]
  activeActive: true             # a proxy: the VIPs spread over the nodes
