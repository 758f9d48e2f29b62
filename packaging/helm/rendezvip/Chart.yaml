apiVersion: v2
name: rendezvip
description: Addresses for Services of type LoadBalancer, declared in git and announced in layer 2
version: 0.8.0
appVersion: 0.8.0
annotations:
  # `packaging/build --repository` replaces it. As a value, it would be frozen by `--reuse-values`.
  imageRepository: localhost/rendezvip
