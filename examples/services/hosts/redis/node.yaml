# yaml-language-server: $schema=../../../../schemas/agent.json
# Add `checks` to /etc/rendezvip/node.yaml, on each node with its own address.
apiVersion: rendezvip/v1
kind: Agent
source: {git: {url: ssh://git@git.example/vips.git}}
checks:
  redis-primary: {exec: [/etc/rendezvip/redis-primary, 10.99.0.10], rise: 1}
