apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: gateway}
spec:
  # The hosts' default gateway, and the address that others see.
  addresses: [10.99.0.106, 10.99.0.107]
  together: true
  gateway: true
  # The VIPs leave a node whose uplink passes nothing.
  health: [{nextHop: default}]
  ifAllFail: takeOver
  # conntrackd connects these two.
  prefer: [edge-a, edge-b]
