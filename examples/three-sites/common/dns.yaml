# yaml-language-server: $schema=../../../schemas/vippool.json
# Each site has resolvers of its own at this address.
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: dns}
spec:
  addresses: [10.53.53.53]
  activeActive: true
  interfaces: [eth0]
