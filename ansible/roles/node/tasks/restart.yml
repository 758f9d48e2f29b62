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

    - name: Move the VIPs away
      ansible.builtin.include_tasks: drain.yml

    - name: Restart the service
      ansible.builtin.systemd_service:
        name: rendezvip
        state: restarted
        daemon_reload: true
      register: node_restarted
      # recovered.yml reports a failure, with the way back.
      ignore_errors: true

- name: Check that the node is no worse off
  ansible.builtin.include_tasks: recovered.yml
  vars:
    node_way_back: >-
      To go back, undo your change to the inventory and run the playbook again, or run `upgrade` with the previous package.
