---
# A daemon also starts behind a closed firewall, where it never reaches its peers.
- name: Check that the node is part of its cluster
  when:
    - node_manage_service
    - node_check_joined | bool
    - not ansible_check_mode
  vars:
    node_seen: "{{ node_joining.stdout | from_json if node_joining.rc == 0 else {} }}"
  block:
    - name: Wait until the node has joined
      ansible.builtin.command:
        cmd: "{{ node_binary_path }} status --format json {{ node_ask }}"
      register: node_joining
      changed_when: false
      until:
        - node_joining.rc == 0
        - (node_joining.stdout | from_json).view is mapping
        - (node_joining.stdout | from_json).view.established
        - (node_joining.stdout | from_json).node in (node_joining.stdout | from_json).view.members | map('regex_replace', '@.*', '') | list
        - (node_joining.stdout | from_json).vips | selectattr('state', 'eq', 'moving') | length == 0
      retries: "{{ node_settle_seconds | int // 2 + 1 }}"
      delay: 2
      # After a failure, the whole status would hide the message below.
      no_log: true

    - name: Report the VIPs
      ansible.builtin.debug:
        msg: >-
          {{ node_seen.node }} joined, {{ node_held | length }} of {{ node_seen.vips | length }} VIPs served,
          {{ node_held | selectattr('actual', 'eq', node_seen.node) | list | length }} by this node
      vars:
        node_held: "{{ node_seen.vips | selectattr('state', 'eq', 'held') | list }}"
  rescue:
    - name: Refuse a node that has not joined
      ansible.builtin.fail:
        msg: >-
          {{ node_name }} has not joined its cluster within {{ node_settle_seconds }} s.
          {% for one in node_seen.conditions | default([]) if one.type == 'Ready' %}It reports {{ one.reason }}.{% endfor %}
          {{- node_joining.stderr | default('') }}
          Open UDP port {{ node_gossip_port }} between the nodes, for example with node_firewall, and run `rendezvip status` and `doctor` on the host.
          To install a node before its peers, set node_check_joined to false.
