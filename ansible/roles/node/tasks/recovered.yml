---
# Fails unless the node is as well off as before drain.yml, which may have run in an earlier play.
- name: Read the status from before the drain
  ansible.builtin.slurp:
    src: "{{ node_baseline_file }}"
  register: node_baseline
  # The file exists only after a drain.
  failed_when: false
  when: not ansible_check_mode

- name: Compare the node with its earlier state
  when: node_baseline.content is defined or node_restarted | default({}) is failed
  vars:
    node_norm: "{{ {} if node_accept_setbacks | bool or node_baseline.content is undefined else node_baseline.content | b64decode | from_json }}"
  block:
    - name: Refuse a daemon that did not start
      ansible.builtin.fail:
        msg: "{{ node_restarted.msg }}"
      when: node_restarted | default({}) is failed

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
        - node_after.stdout | from_json | rendezvip.rendezvip.setbacks(node_norm) | length == 0
      retries: "{{ node_settle_seconds }}"
      delay: 1
      vars:
        node_were_alive: "{{ node_status_before.members | default([]) | selectattr('state', 'eq', 'alive') | map(attribute='node') }}"
      # The fix for an earlier play may need a restart of all nodes before any has a quorum.
      when: not node_accept_setbacks | bool or node_was_established | default(false)
      # After a failure, the whole status would hide the message below.
      no_log: true

    - name: Forget the earlier state
      ansible.builtin.file:
        path: "{{ node_baseline_file }}"
        state: absent
  rescue:
    # `install` has written the new configuration to all hosts, and their next boot would load it.
    - name: Restore the configuration of the hosts that have not restarted
      ansible.builtin.command:
        argv: [sh, -c, 'cmp --silent "$1" "$2" || cat "$1" >"$2"', sh, "{{ node_config_running }}", "{{ hostvars[item].node_config_written.dest }}"]
        removes: "{{ node_config_running }}"
      delegate_to: "{{ item }}"
      loop: "{{ ansible_play_hosts_all | reject('eq', inventory_hostname) }}"
      when: hostvars[item].node_config_written.dest is defined

    - name: Stop at a node that is worse off
      ansible.builtin.fail:
        msg: >-
          {{ node_name }} is worse off than before, so the play stops here.
          {{ node_setbacks | join(' ') or 'It has not settled in its cluster; see `rendezvip status` and `journalctl -u rendezvip` there.' }}
          {{ node_way_back }}
          To continue anyway, add -e node_accept_setbacks=true.
      vars:
        node_setbacks: "{{ node_after.stdout | from_json | rendezvip.rendezvip.setbacks(node_norm) if node_after.rc | default(1) == 0 else [] }}"
