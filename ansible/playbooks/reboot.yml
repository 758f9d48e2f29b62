---
# Drains and reboots one host at a time. The play stops at the first host that is worse off than before.
- name: Reboot the hosts
  hosts: "{{ node_hosts | default('all') }}"
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Reboot the node
      ansible.builtin.include_role:
        name: rendezvip.rendezvip.node
        tasks_from: reboot
