---
- name: Install the imported scripts of hooks
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: /etc/rendezvip/{{ item.split('.') | last }}
    owner: root
    group: "{{ node_owner }}"
    mode: "0750"
  loop: "{{ query('ansible.builtin.fileglob', node_import_prefix ~ 'acquired', node_import_prefix ~ 'released') }}"
  diff: false # A command may contain a password.

# systemd shows a unit to every user, so its commands are in a file of their own.
- name: Install the commands of the imported units
  ansible.builtin.copy:
    src: "{{ node_import_prefix ~ item }}"
    dest: /etc/rendezvip/{{ item }}
    owner: root
    group: root
    mode: "0400"
  loop: "{{ node_import_commands }}"
  diff: false
  register: node_import_commands_written

- name: Install the imported units
  ansible.builtin.copy:
    src: "{{ node_import_prefix ~ item }}"
    dest: /etc/systemd/system/{{ item }}
    owner: root
    group: root
    mode: "0644"
  loop: "{{ node_import_units }}"
  register: node_import_written

# Starting them would run a script of the wrong role.
- name: Enable the imported units
  ansible.builtin.systemd_service:
    name: "{{ item }}"
    enabled: true
    daemon_reload: true
  loop: "{{ node_import_units | reject('match', 'rendezvip-backup-') }}"
  when:
    - node_manage_service
    - not ansible_check_mode

- name: Restart the checks that have changed # noqa: command-instead-of-module
  ansible.builtin.command:
    argv: [systemctl, try-restart, "{{ item }}"]
  loop: >-
    {{ (node_import_written.results + node_import_commands_written.results) | select('changed') | map(attribute='item') |
       select('match', 'rendezvip-check-') | map('regex_replace', '[.]env$', '.service') | unique }}
  changed_when: true
  when: node_manage_service
