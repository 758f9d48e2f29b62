# The image with its tag or digest. A published chart defaults to the image of its release. Any other
# defaults to localhost/rendezvip:VERSION, the name of the image file after an import on each node.
image: ""
imagePullSecrets: []

# A Secret in the release's namespace. Its keys appear as files in /etc/rendezvip: gossip.key, and
# for git over ssh also id_ed25519 and known_hosts. The chart never creates or changes a key.
existingSecret: rendezvip

# The addresses for Services, such as [10.99.0.100-10.99.0.119]. They form the pool `default`.
# Without `declaredNodes` and `manifests`, the nodes come from Kubernetes (docs/roster.md).
addresses: []

# For `addresses`, and for `pools` without their own. The default is `available` if the nodes come
# from Kubernetes: an isolated node then keeps answering, as with MetalLB. Otherwise it is `strict`.
partition: ""

# If the nodes come from Kubernetes, only Nodes with these labels may announce. Among more than 15
# of them, the seats follow the pods of Local Services.
seatSelector: {}

# Fields of the node configuration (docs/node.md), such as source.git.url. A change restarts the
# pods one at a time.
config:
  kubernetes: {}

# Instead of config.source: all manifests as one text, from `rendezvip init --bundle`. A change
# needs no restart.
manifests: ""

# The manifests as plain values, instead of `manifests` or in addition. Each entry has the fields of
# a document's `metadata` and `spec` (docs/repository.md).
# For example [{name: worker-1, address: 10.99.0.11}], with the names of the Kubernetes Nodes.
declaredNodes: []
# For example [{name: web, addresses: [10.99.0.100-10.99.0.119]}]. `services` defaults to {},
# and may have `namespaces`, `selectors` and `priority` (docs/kubernetes-pools.md).
pools: []
# The default name is that of the release. If the nodes come from Kubernetes, `placement` defaults to
# `rendezvous`, so that a new node moves only its own share.
cluster: {}

# Only for Argo CD and `helm template`, with manifests in the values: set this once the cluster has
# run. Nodes without state then join it, and never form another one.
founded: false

# By default every Linux Node has a pod, which is idle unless the node is declared or has a seat.
# These names and labels restrict the pods, and with them the keys. Removing a node then takes two
# steps.
nodes: []
nodeSelector: {}

# Jobs that refuse invalid manifests, values that strand Services, and the removal of a pod whose node
# still votes.
checks:
  enabled: true

# Stops all daemons, and removes their addresses, fences and votes. Use it before `helm uninstall`,
# which then also deletes this release's roster.
uninstall: false

# Grants the permissions for the roster. Only needed with `config.kubernetes.allocate: false`, if
# manifests outside these values have `nodesFrom`.
rosterAccess: false

# A taint must not evict a voter.
tolerations:
  - operator: Exists
priorityClassName: system-node-critical
podAnnotations: {}
env: []

# With SELinux, the pod needs `seLinuxOptions: {type: spc_t, level: s0}` to write stateHostPath.
podSecurityContext: {}
# Merged into the container's defaults: a read-only root, the runtime's seccomp profile, no privilege
# escalation, and the capabilities NET_ADMIN, NET_RAW, SYS_NICE and IPC_LOCK.
securityContext: {}

# Restarts a daemon whose event loop has hung for a minute.
livenessProbe:
  enabled: true

# For the Prometheus Operator. Needs `config.http: 0.0.0.0:9747`, which opens the metrics and the
# status page to the nodes' networks, without a password.
podMonitor:
  enabled: false
  # The labels by which your Prometheus selects PodMonitors.
  labels: {}
  # The default is the interval of your Prometheus.
  interval: ""

# Do not add a CPU limit: a throttled node loses its lease.
resources:
  requests: {cpu: 100m, memory: 100Mi}

# The directory on each host for the node's state. A node needs it to vote after a restart.
stateHostPath: /var/lib/rendezvip

# `false` installs only the permissions and a token, for nodes that run from the host package.
daemonSet: true
