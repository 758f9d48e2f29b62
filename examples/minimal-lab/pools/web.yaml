# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec:
  addresses: [10.99.0.100-10.99.0.105]
  activeActive: true             # a proxy: the VIPs spread over the nodes
