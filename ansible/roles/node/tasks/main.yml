---
- name: Look for misspelt variables
  ansible.builtin.set_fact:
    node_typos: >-
      {{ query('ansible.builtin.varnames', '^node_') | difference(node_internal_names) | rendezvip.rendezvip.misspellings(
         node_entry_points.values() | map(attribute='options') | map('list') | flatten + ['node_hosts']) }}

# Such a variable may belong to another role, so the play continues.
- name: Name misspelt variables # noqa: ignore-errors
  ansible.builtin.fail:
    msg: "{{ node_typos | join(' ') }}"
  when: node_typos | length > 0
  ignore_errors: true

- name: Refuse paths and users that the package does not support
  ansible.builtin.assert:
    that: node_binary_src is defined or (node_config_dir == '/etc/rendezvip' and node_user == 'rendezvip')
    fail_msg: the package uses /etc/rendezvip and the user rendezvip; for others, install the program with node_binary_src
    quiet: true

# Ansible reads `-0` as the number 0, and `killall 0 haproxy` would stop the service.
- name: Refuse arguments of checks that Ansible has converted
  ansible.builtin.assert:
    that: node_check_arguments | reject('string') | list | length == 0
    fail_msg: put the numbers and booleans in `exec` of node_checks in quotes, such as "-0"; Ansible changes their spelling
    quiet: true
  vars:
    node_check_arguments: >-
      {{ (node_checks | default({}, true)).values() | selectattr('exec', 'defined') | map(attribute='exec') | flatten(skip_nulls=false) }}

- name: Check the settings of a running node
  ansible.builtin.include_tasks: adopt.yml
  when: node_adopt | bool

- name: Install the package
  ansible.builtin.include_tasks: package.yml
  when: node_binary_src is not defined

- name: Install the binary
  ansible.builtin.include_tasks: binary.yml
  when: node_binary_src is defined

- name: Configure the node
  ansible.builtin.include_tasks: files.yml

- name: Install the scripts and units of an import
  ansible.builtin.include_tasks: imported.yml
  when: node_import_dir is defined

- name: Open the gossip port in the packet filter
  ansible.builtin.include_tasks: "{{ node_firewall }}.yml"
  when: node_firewall != 'none'
  vars:
    node_firewall_open: true

- name: Start the node, now and at boot
  ansible.builtin.systemd_service:
    name: rendezvip
    state: started
    enabled: true
    daemon_reload: true
  when:
    - node_manage_service
    - not (ansible_check_mode and node_config_written is changed) # A dry run has installed no service.

- name: Predict the start
  when:
    - node_manage_service
    - ansible_check_mode
    - node_config_written is changed
  block:
    - name: Ask whether the daemon runs # noqa: command-instead-of-module
      ansible.builtin.command:
        cmd: systemctl is-active rendezvip
      register: node_active
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Start the node (dry run)
      ansible.builtin.debug:
        msg: A real run starts rendezvip.service, now and at boot.
      changed_when: true
      when: node_active.rc != 0

- name: Check that the node can use its repository
  ansible.builtin.include_tasks: source.yml
  when:
    - node_manage_service
    - node_check_source | bool
    - node_source.git is defined
    - not ansible_check_mode
