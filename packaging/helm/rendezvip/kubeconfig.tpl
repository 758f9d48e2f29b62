{{- /* A template for kubectl: turns the token's Secret into a kubeconfig (docs/kubernetes.md). */ -}}
apiVersion: v1
kind: Config
current-context: rendezvip
contexts:
  - name: rendezvip
    context: {cluster: rendezvip, user: rendezvip, namespace: "{{ .metadata.namespace }}"}
clusters:
  - name: rendezvip
    cluster:
      server: <server>
      certificate-authority-data: {{ index .data "ca.crt" }}
users:
  - name: rendezvip
    user:
      token: {{ base64decode .data.token }}
