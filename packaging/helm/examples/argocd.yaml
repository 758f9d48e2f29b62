# Installs the chart with Argo CD. docs/kubernetes.md describes the Secret and the repository.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: rendezvip, namespace: argocd}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc", namespace: kube-system}
  source:
    repoURL: registry.example/team/rendezvip/charts
    chart: rendezvip
    targetRevision: 0.8.0
    helm:
      valuesObject:
        config:
          source: {git: {url: "ssh://git@git.lan/vips.git"}}
  syncPolicy:
    automated: {}
