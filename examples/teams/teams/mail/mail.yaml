# yaml-language-server: $schema=../../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: mail}
spec:
  addresses: [10.99.0.144]
