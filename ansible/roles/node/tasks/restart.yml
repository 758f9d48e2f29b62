---
# Restarts the node if a file that the daemon reads only at its start has changed since then. This compares times on the host, so a
# play that was interrupted can run again.
- name: Compare the start of the daemon with the times of its files # noqa: command-instead-of-module
  ansible.builtin.shell:
    cmd: >-
      systemctl --quiet is-active rendezvip || exit 0;
      started=$(systemctl show --value --property ExecMainStartTimestamp --timestamp us+utc rendezvip) &&
      date +%s.%N --date "$started" || exit 1;
      stat --format %.Z {{ node_read_at_start | map('quote') | join(' ') }} 2>/dev/null || true
  vars:
    node_read_at_start:
      - "{{ node_binary_path }}"
      - "{{ node_config_dir }}/node.yaml"
      - "{{ node_config_dir }}/webhook.secret"
      - "{{ '/etc' if node_binary_src is defined else '/usr/lib' }}/systemd/system/rendezvip.service"
      - /etc/systemd/system/rendezvip.service.d # The time of the folder changes when a drop-in is removed.
  register: node_times
  changed_when: false
  check_mode: false

- name: Restart the node if necessary
  when:
    - node_times.stdout_lines | length > 1
    - node_restart_predicted | default(false) or node_times.stdout_lines[1:] | map('float') | max > node_times.stdout_lines[0] | float
  block:
    # The running daemon keeps its VIPs if the new program cannot run at all.
    - name: Check that the installed program runs
      ansible.builtin.command:
        cmd: "{{ node_binary_path }} --version"
      changed_when: false
      check_mode: false

    - name: Check that the node may stop
      ansible.builtin.include_tasks: may_stop.yml
      vars:
        # One node, or two without a tie-breaker, could not be upgraded otherwise.
        node_stop_unavoidable: [TooFewVoters, OnlyOwner]

    - name: Drain the node
      ansible.builtin.command:
        cmd: "{{ node_binary_path }} drain --wait --timeout {{ node_settle_seconds }}s {{ node_ask_running }}"
      changed_when: true
      when: node_was_established

    - name: Let the node accept traffic of clients that ignore announcements
      ansible.builtin.wait_for:
        timeout: "{{ node_linger_seconds }}"
      when:
        - node_linger_seconds | int > 0
        - not ansible_check_mode

    - name: Restart the service
      ansible.builtin.systemd_service:
        name: rendezvip
        state: restarted
        daemon_reload: true

    - name: Wait until the cluster has settled
      ansible.builtin.command:
        cmd: "{{ node_binary_path }} status --format json {{ node_ask }}"
      register: node_after
      changed_when: false
      until:
        - node_after.rc == 0
        - (node_after.stdout | from_json).view is mapping
        - (node_after.stdout | from_json).view.established
        - (node_after.stdout | from_json).members | rejectattr('state', 'eq', 'alive') | selectattr('node', 'in', node_were_alive) | length == 0
        - (node_after.stdout | from_json).vips | selectattr('state', 'eq', 'moving') | length == 0
      retries: "{{ node_settle_seconds }}"
      delay: 1
      vars:
        node_were_alive: "{{ node_status_before.members | default([]) | selectattr('state', 'eq', 'alive') | map(attribute='node') }}"
      # A cluster that was not established before does not settle because of this restart.
      when:
        - not ansible_check_mode
        - node_was_established or node_before.rc != 0
