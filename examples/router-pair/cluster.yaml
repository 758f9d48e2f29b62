# yaml-language-server: $schema=https://raw.githubusercontent.com/rendezvip/rendezvip/main/schemas/cluster.json
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: office}
