# yaml-language-server: $schema=../../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec:
  addresses: [10.2.0.100-10.2.0.103]
  activeActive: true
