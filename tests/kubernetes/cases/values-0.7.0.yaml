# The defaults of the chart of version 0.7.0.
image: ""
imagePullSecrets: []
existingSecret: rendezvip
addresses: []
partition: ""
seatSelector: {}
config:
  kubernetes: {}
manifests: ""
declaredNodes: []
pools: []
cluster: {}
founded: false
nodes: []
nodeSelector: {}
checks:
  enabled: true
uninstall: false
rosterAccess: false
tolerations:
  - operator: Exists
priorityClassName: system-node-critical
podAnnotations: {}
env: []
podSecurityContext: {}
securityContext: {}
livenessProbe:
  enabled: true
podMonitor:
  enabled: false
  labels: {}
  interval: ""
resources:
  requests: {cpu: 100m, memory: 100Mi}
stateHostPath: /var/lib/rendezvip
daemonSet: true
