---
- name: Check that the node may stop
  ansible.builtin.include_tasks: may_stop.yml

- name: Move the VIPs away
  ansible.builtin.include_tasks: drain.yml

- name: Reboot the host
  ansible.builtin.reboot:
    reboot_command: systemctl reboot # Unlike shutdown, it needs no logind.
    reboot_timeout: "{{ node_reboot_seconds }}"
    # A container keeps the kernel's boot ID, but its first process gets a new start time.
    boot_time_command: cut -d ' ' -f 22 /proc/sys/kernel/random/boot_id /proc/1/stat

- name: Check that the node is no worse off
  ansible.builtin.include_tasks: recovered.yml
  vars:
    node_way_back: Fix the host, or boot its previous kernel. Then run the playbook again, with --limit for this host and the remaining ones.
