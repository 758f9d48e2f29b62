---
# Stops before an upgrade from 0.7.0 that would change the meaning of a pool. Only the new binary can tell, so a temporary copy
# of it reads the manifests that the node runs.
- name: Read the version that the host has
  ansible.builtin.command:
    argv: ["{{ node_binary_path }}", --version]
  register: node_installed
  changed_when: false
  failed_when: false # A new host has no binary yet.
  check_mode: false

- name: Check the pools for the upgrade from 0.7.0
  when: node_installed.stdout | default('') is match('rendezvip 0\.[0-7]\.')
  vars:
    node_upgrade_check: init --check-upgrade {{ (node_config_dir ~ '/node.yaml') | quote }}
  block:
    - name: Look for a configured node
      ansible.builtin.stat:
        path: "{{ node_config_dir }}/node.yaml"
      register: node_configured

    - name: List the pools that the new binary would change
      ansible.builtin.script:
        cmd: "{{ node_binary_src | expanduser | quote }} {{ node_upgrade_check }}"
      register: node_binary_changes
      changed_when: false
      failed_when: false # The last task judges the result.
      check_mode: false
      when:
        - node_configured.stat.exists
        - node_binary_src is defined
        - node_binary_offered.stdout is not search('rendezvip 0\.[0-7]\.')

    - name: List the pools that the new package would change
      ansible.builtin.shell:
        executable: /bin/bash
        cmd: |
          set -euo pipefail
          mkdir -p /var/cache/rendezvip
          cd "$(mktemp -d /var/cache/rendezvip/new.XXXXXX)"
          trap 'rm -r "$PWD"' EXIT
          {% if node_package_src is defined %}
          cp {{ node_package_file }} .
          {% elif ansible_facts['pkg_mgr'] == 'apt' %}
          apt-get -qq update
          apt-get -qq -o APT::Sandbox::User=root download {{ ('rendezvip' ~ ('=' ~ node_version ~ '-*' if node_version is defined else '')) | quote }}
          {% else %}
          dnf --quiet --assumeyes install --downloadonly --downloaddir=. {{ ('rendezvip' ~ ('-' ~ node_version if node_version is defined else '')) | quote }}
          dnf --quiet --assumeyes upgrade --downloadonly --downloaddir=. {{ ('rendezvip' ~ ('-' ~ node_version if node_version is defined else '')) | quote }}
          {% endif %}
          for package in rendezvip*.deb rendezvip*.rpm; do
            case $package in
              *\**) continue ;;
              *.deb) dpkg-deb --extract "$package" . ;;
              *.rpm) rpm2archive - <"$package" | tar -xz ;;
            esac
            case $(usr/bin/rendezvip --version) in
              'rendezvip 0.'[0-7].*) ;;
              *) usr/bin/rendezvip {{ node_upgrade_check }} ;;
            esac
          done
      register: node_package_changes
      changed_when: false
      failed_when: false # The last task judges the result.
      check_mode: false
      when:
        - node_configured.stat.exists
        - node_binary_src is not defined
        - node_package_src is defined or node_version is defined or node_package_state == 'latest'
        - not node_package_is_predicted

    - name: Refuse an upgrade that changes the meaning of a pool
      ansible.builtin.assert:
        that: node_pool_changes.rc | default(0) == 0
        fail_msg: "{{ node_pool_changes.stdout_lines + node_pool_changes.stderr_lines + [node_pool_advice] if 'rc' in node_pool_changes else '' }}"
        quiet: true
      vars:
        node_pool_changes: "{{ node_binary_changes if node_binary_src is defined else node_package_changes }}"
        node_pool_advice: >-
          Commit an edit for each pool, and run the play again. To upgrade without one, add -e node_accept_new_defaults=true.
