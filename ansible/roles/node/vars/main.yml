---
# A dry run has not created the user.
node_owner: "{{ omit if ansible_check_mode else node_user }}"
node_package_file: "/var/cache/rendezvip/rendezvip.{{ 'deb' if ansible_facts['pkg_mgr'] == 'apt' else 'rpm' }}"
node_package_is_predicted: "{{ ansible_check_mode and (node_package_copied is changed or node_package_downloaded is changed) }}"
# With node_binary_src, the role installs these itself.
node_units:
  - rendezvip.service
  - rendezvip-shutdown.service
  - rendezvip-pools.path
  - rendezvip-pools.service
  - rendezvip-pool@.target
  - rendezvip-pool-state@.service
node_libexec_dir: /usr/local/libexec/rendezvip
node_import_prefix: "{{ node_import_dir }}/hosts/{{ node_name }}."
node_imported: "{{ lookup('ansible.builtin.file', node_import_prefix ~ 'yaml') | from_yaml if node_import_dir is defined else {} }}"
node_import_units: >-
  {{ query('ansible.builtin.fileglob', node_import_prefix ~ 'rendezvip-*.service', node_import_prefix ~ 'conntrackd-*.service') |
     map('basename') | map('replace', node_name ~ '.', '', 1) | sort }}
node_import_commands: >-
  {{ query('ansible.builtin.fileglob', node_import_prefix ~ 'rendezvip-*.env', node_import_prefix ~ 'conntrackd-*.env') |
     map('basename') | map('replace', node_name ~ '.', '', 1) | sort }}
node_state_elsewhere: "{{ node_state_dir != '/var/lib/rendezvip' }}"
node_gossip_port: "{{ node_gossip_bind | default('7847') | regex_replace('^.*:', '') }}"
# Rules for nft: one for each network that may send gossip, or one for all. The comment identifies a rule, also one of an earlier
# inventory.
node_firewall_rules: >-
  {{ (node_firewall_sources | reject('search', ':') | map('regex_replace', '^(.+)$', 'ip saddr \1 ' ~ node_firewall_accept ~ ' from \1"')) +
     (node_firewall_sources | select('search', ':') | map('regex_replace', '^(.+)$', 'ip6 saddr \1 ' ~ node_firewall_accept ~ ' from \1"')) +
     ([] if node_firewall_sources else [node_firewall_accept ~ '"']) +
     ([] if node_firewall_chain.split() | first == 'ip6' else [node_firewall_igmp]) +
     ([] if node_firewall_chain.split() | first == 'ip' else [node_firewall_mld]) }}
# A switch with snooping stops the multicast heartbeats of a host that does not answer its queries. Their sender may be 0.0.0.0.
node_firewall_igmp: ip protocol igmp counter accept comment "rendezvip IGMP"
node_firewall_mld: ip6 saddr fe80::/10 icmpv6 type mld-listener-query counter accept comment "rendezvip MLD"
node_firewall_accept: udp dport {{ node_gossip_port }} counter accept comment "rendezvip {{ node_gossip_port }}
# The same for firewall-cmd, in the form in which it lists them.
node_firewall_zone: >-
  {{ (node_firewall_sources | reject('search', ':') | map('regex_replace', '^(.+)$', 'rich-rule=rule family="ipv4" ' ~ node_firewall_zone_match)) +
     (node_firewall_sources | select('search', ':') | map('regex_replace', '^(.+)$', 'rich-rule=rule family="ipv6" ' ~ node_firewall_zone_match)) +
     ([] if node_firewall_sources else ['port=' ~ node_gossip_port ~ '/udp']) +
     node_firewall_zone_queries | map('regex_replace', '^', 'rich-rule=') }}
# Older versions of firewalld have no name for the type of MLD queries.
node_firewall_zone_queries:
  - rule family="ipv4" destination address="224.0.0.0/4" protocol value="igmp" accept
  - rule family="ipv6" source address="fe80::/10" destination address="ff00::/8" protocol value="ipv6-icmp" accept
node_firewall_zone_match: source address="\1" port port="{{ node_gossip_port }}" protocol="udp" accept
node_ask: "--config {{ node_config_dir }}/node.yaml"
node_baseline_file: /var/cache/rendezvip/before-restart.json
node_entry_points: "{{ (lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') | from_yaml).argument_specs }}"
node_internal_names: "{{ lookup('ansible.builtin.file', role_path ~ '/vars/main.yml') | from_yaml | list }}"
node_config_running: /run/rendezvip/node.yaml
node_ask_running: "{{ '--config ' ~ node_config_running if node_config_kept.stat.exists else node_ask }}"
node_status_before: "{{ node_before.stdout | from_json if node_before.rc == 0 else {} }}"
node_was_established: "{{ node_status_before.view | default(none) is mapping and node_status_before.view.established }}"
node_names_in_play: >-
  {{ ansible_play_hosts_all | map('extract', hostvars) | selectattr('node_name', 'defined') | map(attribute='node_name') | list +
     ansible_play_hosts_all | map('extract', hostvars) | rejectattr('node_name', 'defined') | map(attribute='inventory_hostname_short') | list }}
# The other files in the configuration directory, by name: first secrets, then public files. Files without content are not written.
node_secrets:
  id_ed25519: "{{ node_ssh_key | default('') }}"
  credentials: "{{ node_git_credentials | default('') }}"
  webhook.secret: "{{ node_webhook_secret | default('') }}"
  status_signing_key: "{{ node_status_signing_key | default('') }}"
  kubeconfig: "{{ node_kubeconfig | default('') }}"
node_trust:
  known_hosts: "{{ node_known_hosts | default('') }}"
  ca.pem: "{{ node_git_ca | default('') }}"
  allowed_signers: "{{ node_allowed_signers | default('') }}"
  keyring.asc: "{{ node_keyring | default('') }}"
