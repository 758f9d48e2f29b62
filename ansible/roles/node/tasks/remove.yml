---
- name: Read the state of the unit # noqa: command-instead-of-module
  ansible.builtin.command:
    cmd: systemctl show --property LoadState,ActiveState rendezvip.service
  register: node_unit
  changed_when: false
  check_mode: false
  failed_when: node_unit.rc != 0 and node_manage_service

- name: Check that the node may stop
  ansible.builtin.include_tasks: may_stop.yml
  when: "'ActiveState=active' in node_unit.stdout_lines"
  vars:
    # The play removes the whole cluster.
    node_stop_everybody: "{{ node_status_before.members | map(attribute='node') | reject('in', node_names_in_play) | list | length == 0 }}"

# The node hands its VIPs over, and removes its addresses and rules.
- name: Stop the node
  ansible.builtin.systemd_service:
    name: rendezvip
    state: stopped
    enabled: false
  when: "'LoadState=loaded' in node_unit.stdout_lines or 'ActiveState=active' in node_unit.stdout_lines"

# The helper outlives a stop while a connection is open, and userdel refuses a user who has a process.
- name: End the cleanup helper # noqa: command-instead-of-module
  ansible.builtin.command:
    cmd: systemctl kill --signal=KILL rendezvip.service
  register: node_helper_ended
  changed_when: node_helper_ended.rc == 0
  # Usually no process is left.
  failed_when: false
  when: "'LoadState=loaded' in node_unit.stdout_lines"

- name: Look for the binary
  ansible.builtin.stat:
    path: "{{ node_binary_path }}"
    get_checksum: false
  register: node_binary_before_removal

# VIPs with open connections stay behind a fence, which would silence the next program too.
- name: Remove what the stopped node has left in the kernel
  ansible.builtin.command:
    cmd: "{{ node_binary_path }} purge --yes {{ node_ask }}"
    removes: "{{ node_config_dir }}/node.yaml"
  register: node_purged
  changed_when: node_purged.rc == 0
  when: node_binary_before_removal.stat.exists

# The scripts of the package do the same.
- name: Stop the other units # noqa: command-instead-of-module
  ansible.builtin.command:
    cmd: systemctl stop rendezvip-shutdown.* rendezvip-pools.* rendezvip-pool@*.target rendezvip-pool-state@*.service
  changed_when: true
  when:
    - node_binary_src is defined
    - "'LoadState=loaded' in node_unit.stdout_lines"

- name: Remove the imported units and the links that enable them
  ansible.builtin.command:
    argv: [find, /etc/systemd/system, -name, "{{ item }}", -print, -delete]
  loop: "{{ node_import_units if node_import_dir is defined else [] }}"
  register: node_import_removed
  changed_when: node_import_removed.stdout is match('/')
  notify: Read the units again

- name: Remove the commands of the imported units
  ansible.builtin.file:
    path: /etc/rendezvip/{{ item }}
    state: absent
  loop: "{{ node_import_commands if node_import_dir is defined else [] }}"

- name: Remove the package with apt
  ansible.builtin.apt:
    name: rendezvip
    state: absent
    purge: true
  when:
    - node_binary_src is not defined
    - ansible_facts['pkg_mgr'] == 'apt'

- name: Remove the package with dnf
  ansible.builtin.dnf:
    name: rendezvip
    state: absent
  when:
    - node_binary_src is not defined
    - ansible_facts['pkg_mgr'] != 'apt'

- name: Close the port
  ansible.builtin.include_tasks: "{{ node_firewall }}.yml"
  when: node_firewall != 'none'
  vars:
    node_firewall_open: false

# Other files there are the operator's, such as manifests and hooks.
- name: Remove the node configuration and the keys
  ansible.builtin.file:
    path: "{{ node_config_dir }}/{{ item }}"
    state: absent
  loop: "{{ ['node.yaml', 'node.yaml.rpmsave', 'gossip.key'] + node_key_files }}"
  vars:
    # Not from node_secrets and node_trust, whose values need the keys on the controller.
    node_key_files: [id_ed25519, credentials, webhook.secret, status_signing_key, kubeconfig, known_hosts, ca.pem, allowed_signers, keyring.asc]

- name: Remove the user
  ansible.builtin.user:
    name: "{{ node_user }}"
    state: absent
  when: node_user != 'root'

# The next system user gets the same IDs.
- name: Give the remaining files of the removed user to root
  ansible.builtin.command:
    cmd: find {{ node_config_dir | quote }} -nouser -print -exec chown -h root {} ; , -nogroup -print -exec chgrp -h root {} ;
    removes: "{{ node_config_dir }}"
  register: node_orphans
  changed_when: node_orphans.stdout is match('/')

- name: Remove the files
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: "{{ node_files + (node_files_beside_binary + node_unit_files if node_binary_src is defined else []) }}"
  vars:
    node_files:
      - "{{ node_state_dir }}"
      - /var/cache/rendezvip
      - /etc/systemd/system/rendezvip.service.d/ansible.conf
      - /etc/systemd/system/rendezvip.service.d/state.conf
    node_unit_files: "{{ node_units | map('regex_replace', '^', '/etc/systemd/system/') | list }}"
    node_files_beside_binary:
      - "{{ node_libexec_dir }}"
      - /run/rendezvip-pools
      - "{{ node_binary_path }}"
      - /etc/needrestart/conf.d/rendezvip.conf
  notify: Read the units again

- name: Remove empty directories
  ansible.builtin.command:
    cmd: find {{ item | quote }} -maxdepth 0 -empty -print -delete
    removes: "{{ item }}"
  loop:
    - "{{ node_config_dir }}"
    - /etc/systemd/system/rendezvip.service.d
  register: node_emptied
  changed_when: node_emptied.stdout == item
