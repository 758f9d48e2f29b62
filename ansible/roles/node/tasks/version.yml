---
# Checks node_version_offered, the version that the including task is about to install.
- name: Refuse a version that differs from the pin
  ansible.builtin.assert:
    that: node_version is not defined or node_version == node_version_offered
    fail_msg: >-
      node_version pins the nodes to {{ node_version | default('') }}, but this play would install {{ node_version_offered }}.
      Set node_binary_src or node_package_src to a file with the pinned version, or change node_version in the inventory.
    quiet: true

# A binary that is missing or does not run may always be replaced.
- name: Read the installed version
  ansible.builtin.command:
    argv: ["{{ node_binary_path }}", --version]
  register: node_installed
  changed_when: false
  failed_when: false
  check_mode: false

# The pin permits no downgrade, because an outdated clone has an outdated pin.
- name: Refuse a downgrade
  ansible.builtin.assert:
    that: node_version_offered is version(node_version_installed, '>=', version_type='semver')
    fail_msg: >-
      This play would downgrade the host from {{ node_version_installed }} to {{ node_version_offered }}.
      Update your inventory, and the file in node_binary_src or node_package_src.
      To downgrade on purpose, add -e node_allow_downgrade=true.
    quiet: true
  vars:
    node_version_installed: "{{ node_installed.stdout.split()[1] }}"
  when:
    - not node_allow_downgrade | bool
    - node_installed.stdout | default('') is match('rendezvip ')

- name: Refuse an upgrade that skips the last release
  ansible.builtin.assert:
    that: node_version_installed is version('0.7.0', '>=') or node_version_offered is version('0.8.0', '<')
    fail_msg: >-
      Nodes of {{ node_version_offered }} ignore those of {{ node_version_installed }}, which this host has.
      Upgrade all nodes to 0.7.0 first.
    quiet: true
  vars:
    node_version_installed: "{{ node_installed.stdout.split()[1] }}"
  when: node_installed.stdout | default('') is match('rendezvip ')
