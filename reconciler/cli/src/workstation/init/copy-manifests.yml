- name: Copy the manifests to the nodes
  hosts: all
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Create the directory
      ansible.builtin.file:
        path: "{{ node_source.directory }}"
        state: directory
        mode: "0755"

    # One file, so that no node sees half of a change.
    - name: Write the manifests
      ansible.builtin.copy:
        content: "{{ lookup('ansible.builtin.pipe', join_manifests) }}\n"
        dest: "{{ node_source.directory }}/manifests.yaml"
        mode: "0644"
      vars:
        join_manifests: >-
          cd {{ playbook_dir | dirname | quote }} &&
          rendezvip init --bundle

