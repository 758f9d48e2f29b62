---
- name: Install rendezvip, and start it where it does not run
  hosts: "{{ node_hosts | default('all') }}"
  become: true
  any_errors_fatal: true
  roles:
    - role: rendezvip.rendezvip.node

# One host after the other. The play stops at the first host that is worse off than before.
- name: Restart nodes whose program or configuration changed
  hosts: "{{ node_hosts | default('all') }}"
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Restart the node
      ansible.builtin.include_role:
        name: rendezvip.rendezvip.node
        tasks_from: restart

- name: Check that each node has joined its cluster
  hosts: "{{ node_hosts | default('all') }}"
  become: true
  gather_facts: false
  tasks:
    - name: Check the node
      ansible.builtin.include_role:
        name: rendezvip.rendezvip.node
        tasks_from: joined
