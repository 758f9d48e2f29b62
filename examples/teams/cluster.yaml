# yaml-language-server: $schema=../../schemas/cluster.json
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: lab}
spec:
  borders:
    shop:
      directory: teams/shop
      addresses: [10.99.0.128/28, "fd99::1:0/112"]
    mail:
      directory: teams/mail
      addresses: [10.99.0.144-10.99.0.151]
