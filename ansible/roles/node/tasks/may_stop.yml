---
# Fails unless the running daemon can stop without an outage. Registers its status as `node_before`.
- name: Look for the configuration of the running daemon
  ansible.builtin.stat:
    path: "{{ node_config_running }}"
    get_checksum: false
  register: node_config_kept

- name: Ask for the status
  ansible.builtin.command:
    cmd: "{{ node_binary_path }} status --format json {{ node_ask_running }}"
  register: node_before
  changed_when: false
  check_mode: false
  failed_when: node_before.rc != 0 and not node_stop_force | bool

- name: Refuse a stop that causes an outage
  when:
    - not node_stop_force | bool
    - not node_stop_everybody | default(false)
  vars:
    node_stop_ignored: "{{ node_stop_ignore + node_stop_unavoidable | default([]) }}"
  block:
    # Another node may have restarted a moment ago.
    - name: Ask whether the node may stop
      ansible.builtin.command:
        cmd: >-
          {{ node_binary_path }} may-stop --wait --timeout {{ node_stop_wait_seconds }}s {{ node_ask_running }}
          {{ node_stop_ignored | map('quote') | map('regex_replace', '^', '--ignore ') | join(' ') }}
      register: node_may_stop
      changed_when: false
      check_mode: false

    - name: Announce an outage
      ansible.builtin.debug:
        msg: "{{ node_may_stop.stdout }}"
      when: "'with an outage' in node_may_stop.stdout"
