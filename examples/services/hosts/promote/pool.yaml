# yaml-language-server: $schema=../../../../schemas/vippool.json
# For pools/ in the repository, instead of pools/postgresql.yaml.
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: postgresql}
spec:
  addresses: [10.99.0.100]
  health: [postgresql-primary]
  # After the owner's death, another node takes the address although its check fails. Then the hook promotes it.
  ifAllFail: takeOver
  singleInstance: true
