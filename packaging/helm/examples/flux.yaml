# Installs the chart with Flux. docs/kubernetes.md describes the Secret.
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: {name: rendezvip, namespace: kube-system}
spec:
  interval: 1h
  url: oci://registry.example/team/rendezvip/charts/rendezvip
  ref: {semver: 0.8.x}
  layerSelector:
    mediaType: application/vnd.cncf.helm.chart.content.v1.tar+gzip
    operation: copy
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: rendezvip, namespace: kube-system}
spec:
  interval: 1h
  chartRef: {kind: OCIRepository, name: rendezvip}
  # The pods restart one at a time.
  timeout: 15m
  values:
    declaredNodes:
      - {name: worker-1, address: 10.99.0.11}
      - {name: worker-2, address: 10.99.0.12}
      - {name: worker-3, address: 10.99.0.13}
    pools:
      - {name: web, addresses: [10.99.0.100-10.99.0.119]}
