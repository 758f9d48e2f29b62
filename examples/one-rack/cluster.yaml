# yaml-language-server: $schema=../../schemas/cluster.json
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: one-rack}
spec:
  failover: {profile: default}
