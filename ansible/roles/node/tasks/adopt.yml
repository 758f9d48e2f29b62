---
- name: Read a node configuration that the role has not written
  ansible.builtin.command:
    argv:
      - sh
      - -c
      - '[ ! -e "$1/gossip.key" ] || [ ! -e "$1/node.yaml" ] || [ "$(head -n 1 "$1/node.yaml")" = "$2" ] || cat "$1/node.yaml"'
      - sh
      - "{{ node_config_dir }}"
      - "{{ lookup('ansible.builtin.template', 'node.yaml.j2').splitlines() | first }}"
  register: node_config_found
  changed_when: false
  check_mode: false
  no_log: true # A command may contain a password.

- name: Refuse to lose settings of the host
  ansible.builtin.assert:
    that: node_fields_lost | length == 0
    fail_msg: >-
      The playbook would change these fields of {{ node_config_dir }}/node.yaml: {{ node_fields_lost | join(', ') }}.
      Set their variables for this host, such as node_checks in host_vars/{{ inventory_hostname }}.yml.
      To accept the change, add -e node_adopt=false.
    quiet: true
  when: node_config_found.stdout | length > 0
  vars:
    # A host that spells out the default of gossip.bind loses nothing without that field.
    node_config_new: >-
      {{ {'gossip': {'bind': '0.0.0.0:7847'}} | combine(lookup('ansible.builtin.template', 'node.yaml.j2') | from_yaml, recursive=true) }}
    node_fields_lost: >-
      {{ node_config_new | combine(node_config_found.stdout | from_yaml, recursive=true) | dict2items |
         reject('in', node_config_new | dict2items) | map(attribute='key') | list }}
