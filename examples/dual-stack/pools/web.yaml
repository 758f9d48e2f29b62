# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec:
  addresses:
    - 10.99.1.0/28
    - fd99::100-fd99::10f
  avoidBuggyIPs: true            # 10.99.1.0 looks like a network's own address to old equipment
  handover: {linger: 5m}         # some clients ignore gratuitous ARP and keep what they resolved
