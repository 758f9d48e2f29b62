# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: router}
spec:
  # The LAN's default gateways, and the two addresses that the provider assigned.
  addresses: [10.99.0.1, "fe80::1", 203.0.113.2, "2001:db8:1::2"]
  interfaces: [eth0]
  uplink:
    interface: wan0
    subnets: [203.0.113.0/30, "2001:db8:1::/64"]
    gateways: [203.0.113.1, "2001:db8:1::1"]
  health: [{nextHop: 203.0.113.1%wan0}]
  ifAllFail: takeOver            # the LAN keeps its gateway while the provider is down
  together: true
  gateway: true
  prefer: [edge-a, edge-b]
