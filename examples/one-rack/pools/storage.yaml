# yaml-language-server: $schema=../../../schemas/vippool.json
apiVersion: rendezvip/v1
kind: VipPool
metadata:
  name: storage
  annotations: {team: storage, runbook: "https://wiki.example/iscsi"}
spec:
  description: iSCSI targets of the virtual machines
  addresses: [10.99.0.200, 10.99.0.201]
  names: {10.99.0.200: iscsi-a.example.com, 10.99.0.201: iscsi-b.example.com}
  # The disks are in rack r1, so the addresses stay there, whatever happens.
  nodeSelector: {matchLabels: {rack: r1}}
  # r1-a while it is well; this is a wish, and no reason to have nobody.
  prefer: [r1-a]
  failback: manual
  health: [iscsi]
