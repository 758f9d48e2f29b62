# yaml-language-server: $schema=../schemas/agent.json
# A node configuration with the common fields; docs/node.md has all of them. Only `source` is required. The values are the defaults,
# except for `node` (the host name), `allow` (no limits), `checks` and `hooks` (none).
apiVersion: rendezvip/v1
kind: Agent
node: edge-a
source:
  git:
    url: ssh://git@git.example/vips.git
    branch: main
    path: .
    poll: 15s
    sshKeyFile: /etc/rendezvip/id_ed25519
    knownHostsFile: /etc/rendezvip/known_hosts
    verify: {mode: none, allowedSignersFile: null, keyringFile: null}
status:
  git: {branch: rendezvip/status}
gossip: {keyFile: /etc/rendezvip/gossip.key}
http: 127.0.0.1:9747
control: control.sock
stateDir: /var/lib/rendezvip
allow: {prefixes: [10.99.0.0/16, "fd99::/64"], interfaces: [eth0]}
checks:
  https: {tcp: "127.0.0.1:443", interval: 1s, timeout: 500ms, fall: 2, rise: 3}
hooks: {acquired: [/etc/rendezvip/on-acquired], released: []}
announce: {rate: 10000/s, refresh: 15/s}
