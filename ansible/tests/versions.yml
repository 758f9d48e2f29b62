---
# Offers the role an older binary than the installed one.
- name: Write a binary with an older version
  ansible.builtin.copy:
    content: "#!/bin/sh\necho rendezvip 0.7.0\n"
    dest: "{{ older }}"
    mode: "0644"

- name: Offer the older binary, with the pin of an outdated clone
  ansible.builtin.include_tasks: refusal.yml
  vars: {case: unasked_downgrade, reason: would downgrade, entry: binary, node_binary_src: "{{ older }}", node_version: 0.7.0}

- name: Offer the older binary in a dry run, without a pin
  ansible.builtin.include_tasks:
    file: refusal.yml
    apply: {check_mode: true}
  vars: {case: unasked_downgrade, reason: would downgrade, entry: binary, node_binary_src: "{{ older }}"}

- name: Pin another version than that of the binary
  ansible.builtin.include_tasks: refusal.yml
  vars: {case: other_version_than_pin, reason: pins the nodes to 0.7.0, entry: binary, node_version: 0.7.0}

- name: Check that the host still has its binary
  ansible.builtin.command:
    argv: [cmp, "{{ binary }}", "{{ node_binary_path }}"]
  changed_when: false

- name: Ask for the downgrade
  ansible.builtin.include_role: {name: rendezvip.rendezvip.node, tasks_from: binary}
  vars: {node_binary_src: "{{ older }}", node_version: 0.7.0, node_allow_downgrade: true}

- name: Check that the host has the older binary
  ansible.builtin.command:
    argv: [cmp, "{{ older }}", "{{ node_binary_path }}"]
  changed_when: false

- name: Upgrade again, which needs no permission
  ansible.builtin.include_role: {name: rendezvip.rendezvip.node, tasks_from: binary}

- name: Install a binary from before the last release
  ansible.builtin.copy:
    content: "#!/bin/sh\necho rendezvip 0.6.0\n"
    dest: "{{ node_binary_path }}"
    mode: "0755"

- name: Skip the last release
  ansible.builtin.include_tasks: refusal.yml
  vars: {case: skipped_release, reason: to 0.7.0 first, entry: binary}

- name: Put the binary back
  ansible.builtin.copy:
    src: "{{ binary }}"
    dest: "{{ node_binary_path }}"
    mode: "0755"
