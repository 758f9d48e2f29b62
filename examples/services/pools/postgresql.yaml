# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: postgresql}
spec:
  addresses: [10.99.0.100]
  # Patroni answers 200 on the primary and 503 on all other nodes.
  health: [{http: "http://node:8008/primary", interval: 500ms, fall: 2, rise: 1}]
  # Only the primary has the address, and connections to a former primary end.
  singleInstance: true
