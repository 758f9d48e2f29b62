---
# One host after the other, so that each hands its VIPs over to the rest. To uninstall a single host, run `rendezvip node remove`,
# and then the steps that it prints.
- name: Uninstall rendezvip
  hosts: "{{ node_hosts | default('all') }}"
  become: true
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Remove the node
      ansible.builtin.include_role:
        name: rendezvip.rendezvip.node
        tasks_from: remove
