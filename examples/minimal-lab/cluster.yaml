# yaml-language-server: $schema=../../schemas/cluster.json
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: lab}
