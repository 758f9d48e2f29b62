---
# One host after the other: replace the package, drain the node, restart it, and wait until the cluster has settled. The play
# stops at the first host that is worse off than before; the others keep running the previous version.
- name: Upgrade rendezvip
  hosts: "{{ node_hosts | default('all') }}"
  become: true
  serial: 1
  any_errors_fatal: true
  vars:
    node_package_state: latest
  pre_tasks:
    # An operator who names a file here asks for it, even if it is older. The task's own variables hide the inventory's, so it
    # sees only those of the command line.
    - name: Note whether the command line names the file to install
      ansible.builtin.set_fact:
        node_upgrade_names_file: "{{ node_package_src != '' or node_binary_src != '' }}"
      vars:
        node_package_src: ""
        node_binary_src: ""
  roles:
    - role: rendezvip.rendezvip.node
  post_tasks:
    - name: Restart the node
      ansible.builtin.include_role:
        name: rendezvip.rendezvip.node
        tasks_from: restart
