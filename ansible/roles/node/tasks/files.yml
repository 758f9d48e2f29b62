---
- name: Create the configuration directory
  ansible.builtin.file:
    path: "{{ node_config_dir }}"
    state: directory
    owner: root
    group: root
    mode: "0755"

# Nodes with different keys cannot talk to each other. Only the playbook rotate_key changes an existing key, in rounds.
- name: Check whether the host has a gossip key
  ansible.builtin.stat:
    path: "{{ node_config_dir }}/gossip.key"
    get_checksum: false
  register: node_key_there

- name: Read the gossip key
  ansible.builtin.slurp:
    src: "{{ node_config_dir }}/gossip.key"
  register: node_key_now
  no_log: true
  when: node_key_there.stat.exists

- name: Refuse to change the key of a cluster
  ansible.builtin.assert:
    that: node_keys_there == node_keys_wanted
    fail_msg: the gossip key on this host differs from that in the inventory; to replace it on all nodes, run the playbook rotate_key
    quiet: true
  when: node_key_there.stat.exists
  vars:
    node_keys_there: "{{ (node_key_now.content | b64decode).splitlines() | map('trim') | select('match', 'rvkey') }}"
    node_keys_wanted: "{{ node_gossip_key.splitlines() | map('trim') | select('match', 'rvkey') }}"

- name: Write the gossip key
  ansible.builtin.copy:
    content: "{{ node_gossip_key | trim }}\n"
    dest: "{{ node_config_dir }}/gossip.key"
    owner: "{{ node_owner }}"
    group: "{{ node_owner }}"
    mode: "0600"
  diff: false
  no_log: true

- name: Write the other secrets
  ansible.builtin.copy:
    content: "{{ item.value | trim }}\n"
    dest: "{{ node_config_dir }}/{{ item.key }}"
    owner: "{{ node_owner }}"
    group: "{{ node_owner }}"
    mode: "0600"
  loop: "{{ node_secrets | dict2items | selectattr('value') }}"
  loop_control:
    label: "{{ item.key }}"
  diff: false
  no_log: true
  register: node_secrets_written

- name: Replace the secret of the webhook (dry run)
  ansible.builtin.debug:
    msg: The daemon reads this secret only at its start.
  changed_when: true
  when:
    - ansible_check_mode
    - "'webhook.secret' in node_secrets_written.results | select('changed') | map(attribute='item.key')"
  notify: Predict a restart

- name: Write the files with trusted keys and certificates
  ansible.builtin.copy:
    content: "{{ item.value | trim }}\n"
    dest: "{{ node_config_dir }}/{{ item.key }}"
    owner: root
    group: root
    mode: "0644"
  loop: "{{ node_trust | dict2items | selectattr('value') }}"
  loop_control:
    label: "{{ item.key }}"

# The new file may name another address or socket than the daemon uses. systemd removes this copy when the daemon stops.
- name: Keep the configuration of the running daemon
  ansible.builtin.command:
    argv:
      - sh
      - -c
      - >-
        [ ! -d "${2%/*}" ] || [ ! -e "$1" ] || [ -e "$2" ] ||
        install --mode "$(stat -Lc %a "$1")" --group "$(stat -Lc %g "$1")" --no-target-directory "$1" "$2"
      - sh
      - "{{ node_config_dir }}/node.yaml"
      - "{{ node_config_running }}"
  changed_when: false
  when: node_manage_service

- name: Read the permissions of the node configuration
  ansible.builtin.stat:
    path: "{{ node_config_dir }}/node.yaml"
    follow: true
    get_checksum: false
  register: node_config_there

- name: Check whether the node has run before
  ansible.builtin.stat:
    path: "{{ node_state_dir }}/phase"
    get_checksum: false
  register: node_state_there

# Commands and URLs may contain passwords. A node that has run keeps its mode, because `rendezvip status` reads the file.
# Imported checks are private in any case, as they may have been in keepalived.conf.
- name: Write the node configuration
  ansible.builtin.template:
    src: node.yaml.j2
    dest: "{{ node_config_dir }}/node.yaml"
    owner: root
    group: "{{ node_owner if node_config_is_private | bool else 'root' }}"
    mode: "{{ 'u=rw,g=r,o=' if node_config_is_private | bool else 'u=rw,g=r,o=r' }}"
    validate: "{{ node_binary_path }} validate --agent %s"
  vars:
    node_config_may_be_secret: "{{ lookup('ansible.builtin.template', 'node.yaml.j2') is search('(?m)^(checks|hooks):|https?://') }}"
    node_config_is_new: "{{ not (node_config_there.stat.exists and node_state_there.stat.exists) }}"
    node_config_is_private: >-
      {{ (node_config_there.stat.exists and not node_config_there.stat.roth) or 'checks' in node_imported or
         (node_config_is_new | bool and node_config_may_be_secret | bool) }}
  diff: "{{ ansible_diff_mode and not node_config_is_private | bool }}"
  register: node_config_written
  notify: Predict a restart

- name: Create the state directory
  ansible.builtin.file:
    path: "{{ node_state_dir }}"
    state: directory
    owner: "{{ node_owner }}"
    group: "{{ node_owner }}"
    mode: "0750"
  when: node_state_elsewhere

- name: Create the folder for drop-ins of the unit
  ansible.builtin.file:
    path: /etc/systemd/system/rendezvip.service.d
    state: directory
    owner: root
    group: root
    mode: "0755"
  when:
    - node_manage_service
    - node_unit_overrides is defined or node_state_elsewhere

# By default, the unit can write only to /var/lib/rendezvip.
- name: Let the daemon write to its state directory
  ansible.builtin.copy:
    content: |
      [Service]
      ReadWritePaths="{{ node_state_dir }}"
    dest: /etc/systemd/system/rendezvip.service.d/state.conf
    owner: root
    group: root
    mode: "0644"
  when:
    - node_manage_service
    - node_state_elsewhere
  notify: Read the units again

- name: Remove the permission for an earlier state directory
  ansible.builtin.file:
    path: /etc/systemd/system/rendezvip.service.d/state.conf
    state: absent
  when:
    - node_manage_service
    - not node_state_elsewhere
  notify: Read the units again

- name: Write the drop-in of the inventory
  ansible.builtin.copy:
    content: "{{ node_unit_overrides | trim }}\n"
    dest: /etc/systemd/system/rendezvip.service.d/ansible.conf
    owner: root
    group: root
    mode: "0644"
  diff: false # It may contain the password of a proxy.
  when:
    - node_manage_service
    - node_unit_overrides is defined
  notify: Read the units again

- name: Remove an earlier drop-in
  ansible.builtin.file:
    path: /etc/systemd/system/rendezvip.service.d/ansible.conf
    state: absent
  when:
    - node_manage_service
    - node_unit_overrides is not defined
  notify: Read the units again

- name: Reload systemd if a unit changed
  ansible.builtin.meta: flush_handlers
