---
node_name: "{{ inventory_hostname_short }}"
node_package_state: present
node_allow_downgrade: "{{ node_upgrade_names_file | default(false) }}"
node_http: 127.0.0.1:9747
node_verify: none
node_binary_path: "{{ '/usr/local/bin/rendezvip' if node_binary_src is defined else '/usr/bin/rendezvip' }}"
node_config_dir: /etc/rendezvip
node_state_dir: /var/lib/rendezvip
node_user: rendezvip
node_firewall: none
node_firewall_sources: []
node_firewall_chain: inet filter input
node_manage_service: true
node_settle_seconds: 120
node_reboot_seconds: 900
node_accept_setbacks: false
node_accept_new_defaults: false
node_linger_seconds: 0
node_stop_wait_seconds: 15
node_stop_ignore: []
node_stop_force: false
node_check_source: true
node_check_joined: true
node_adopt: false
node_gossip_key_new: "{{ lookup('ansible.builtin.file', node_gossip_key_new_src) }}"
