# yaml-language-server: $schema=../../../../schemas/agent.json
# Add `checks` and `hooks` to /etc/rendezvip/node.yaml, on both nodes.
apiVersion: rendezvip/v1
kind: Agent
source: {git: {url: ssh://git@git.example/vips.git}}
checks:
  postgresql-primary: {exec: [/etc/rendezvip/is-primary], timeout: 5s, rise: 1}
hooks:
  acquired: [/etc/rendezvip/promote]
