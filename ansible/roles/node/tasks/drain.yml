---
# Moves the VIPs away, after may_stop.yml.
- name: Drain the node
  ansible.builtin.command:
    cmd: "{{ node_binary_path }} drain --wait --timeout {{ node_settle_seconds }}s {{ node_ask_running }}"
  environment:
    RENDEZVIP_REASON: "Ansible: {{ ansible_play_name }}"
  changed_when: true
  when: node_was_established

- name: Let the node accept traffic of clients that ignore announcements
  ansible.builtin.wait_for:
    timeout: "{{ node_linger_seconds }}"
  when:
    - node_linger_seconds | int > 0
    - not ansible_check_mode

- name: Create the directory for the status from before the drain
  ansible.builtin.file:
    path: "{{ node_baseline_file | dirname }}"
    state: directory
    owner: root
    group: root
    mode: "0755"
  when: not ansible_check_mode

# recovered.yml removes this file. Until then, a second run does not take a harmed node for the norm.
- name: Keep the status from before the drain
  ansible.builtin.copy:
    content: "{{ node_status_before | to_json }}"
    dest: "{{ node_baseline_file }}"
    force: false
    owner: root
    group: root
    mode: "0600"
  diff: false
  # A cluster that was not established before does not settle because of this restart.
  when:
    - not ansible_check_mode
    - node_was_established or node_before.rc != 0
