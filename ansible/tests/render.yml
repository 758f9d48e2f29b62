---
# Runs the role in a scratch folder, without systemd. A second run must change nothing, and a refused one must not replace the
# valid file. Install the collection first.
#   ansible-playbook -i localhost, -c local tests/render.yml -e binary=/path/to/rendezvip
- name: Try the role in a scratch folder
  hosts: localhost
  connection: local
  gather_facts: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    node_name: edge-a
    node_manage_service: false
    node_binary_src: "{{ binary }}"
    node_binary_path: "{{ scratch.path }}/rendezvip"
    node_config_dir: "{{ scratch.path }}/etc"
    node_user: root
    node_state_dir: "{{ scratch.path }}/state"
    node_gossip_key: rvkey1:made-by-keygen
    node_source:
      git:
        url: ssh://git@git.example/vips.git
        poll: 30s
    node_allow:
      prefixes: [10.99.0.0/16, "fd99::/64"]
    node_checks:
      https:
        tcp: 127.0.0.1:443
      proxy:
        exec: [/usr/bin/killall, "-0", haproxy]
  tasks:
    - name: Create a scratch folder
      ansible.builtin.tempfile:
        state: directory
      register: scratch
      changed_when: false

    # Only these two runs have the optional files, because each file costs each run a second.
    - name: Try all optional files
      vars:
        node_ssh_key: a key
        node_known_hosts: git.example ssh-ed25519 AAAA
        node_git_credentials: user:password
        node_git_ca: a certificate
        node_git_proxy: http://proxy.example:3128
        node_verify: head
        node_allowed_signers: alice@example.org ssh-ed25519 AAAA
        node_keyring: a keyring
        node_webhook_bind: 0.0.0.0:9748
        node_webhook_secret: sixteen characters
        node_status_signing_key: another key
      block:
        - name: Run the role
          ansible.builtin.include_role:
            name: rendezvip.rendezvip.node

        - name: Find the node configuration
          ansible.builtin.stat:
            path: "{{ node_config_dir }}/node.yaml"
          register: written

        - name: Read the node configuration
          ansible.builtin.slurp:
            path: "{{ node_config_dir }}/node.yaml"
          register: text

        - name: Check that the node configuration contains the variables
          ansible.builtin.assert:
            that:
              - file.source.git == wanted
              - "'bind' not in file.gossip"
              - file.status.git.signingKeyFile == node_config_dir ~ '/status_signing_key'
          vars:
            file: "{{ text.content | b64decode | from_yaml }}"
            wanted:
              url: ssh://git@git.example/vips.git
              poll: 30s
              sshKeyFile: "{{ node_config_dir }}/id_ed25519"
              knownHostsFile: "{{ node_config_dir }}/known_hosts"
              credentialsFile: "{{ node_config_dir }}/credentials"
              caFile: "{{ node_config_dir }}/ca.pem"
              proxy: http://proxy.example:3128
              verify:
                mode: head
                allowedSignersFile: "{{ node_config_dir }}/allowed_signers"
                keyringFile: "{{ node_config_dir }}/keyring.asc"
              webhook:
                bind: 0.0.0.0:9748
                secretFile: "{{ node_config_dir }}/webhook.secret"

        - name: Find the files that it names
          ansible.builtin.stat:
            path: "{{ node_config_dir }}/{{ item.file }}"
          loop:
            - {file: node.yaml, mode: "0640"}
            - {file: gossip.key, mode: "0600"}
            - {file: id_ed25519, mode: "0600"}
            - {file: credentials, mode: "0600"}
            - {file: webhook.secret, mode: "0600"}
            - {file: status_signing_key, mode: "0600"}
            - {file: known_hosts, mode: "0644"}
            - {file: ca.pem, mode: "0644"}
            - {file: allowed_signers, mode: "0644"}
            - {file: keyring.asc, mode: "0644"}
          register: files

        - name: Check that other users cannot read the secrets
          ansible.builtin.assert:
            that: files.results | map(attribute='stat.mode') == files.results | map(attribute='item.mode')
            quiet: true

        - name: Run the role again
          ansible.builtin.include_role:
            name: rendezvip.rendezvip.node

        - name: Find the node configuration after the second run
          ansible.builtin.stat:
            path: "{{ node_config_dir }}/node.yaml"
          register: again

        - name: Check that the second run changed nothing
          ansible.builtin.assert:
            that: again.stat.ctime == written.stat.ctime

    - name: Run the role on a node that has run before
      ansible.builtin.include_tasks: modes.yml
      loop: ["0644", "0640"]
      loop_control:
        loop_var: config_mode

    - name: Write a node configuration by hand, with the default address for gossip
      ansible.builtin.copy:
        content: "gossip: {bind: '0.0.0.0:7847'}\n"
        dest: "{{ node_config_dir }}/node.yaml"
        mode: "0640"

    - name: Adopt that node
      ansible.builtin.include_role:
        name: rendezvip.rendezvip.node

    - name: Find the node configuration before the refusals
      ansible.builtin.stat:
        path: "{{ node_config_dir }}/node.yaml"
      register: valid

    - name: Run the role with a misspelt variable, and with one of another role
      ansible.builtin.include_tasks: refusal.yml
      vars: {case: misspelt_variable, reason: the package would not be installed, node_package_src: new.deb, node_hook: {}, node_exporter_port: 1}

    - name: Check that the role names only the misspelt variable
      ansible.builtin.assert:
        that: node_typos == ['node_hook has no effect. Did you mean node_hooks?']
        fail_msg: "{{ node_typos }}"

    - name: Run the role with an invalid value
      ansible.builtin.include_tasks: refusal.yml
      vars: {case: invalid_configuration, reason: failed to validate, node_http: nowhere}

    - name: Run the role with an argument that Ansible reads as a number
      ansible.builtin.include_tasks: refusal.yml
      vars: {case: number_as_argument, reason: in quotes, node_checks: {proxy: {exec: [/usr/bin/killall, -0, haproxy]}}}

    - name: Run the role with another key
      ansible.builtin.include_tasks: refusal.yml
      vars: {case: other_gossip_key, reason: run the playbook rotate_key, node_gossip_key: "rvkey1:another"}

    # The variables of an include have priority over those of a task, as those of the command line do.
    - name: Run the role with a package
      ansible.builtin.include_tasks: refusal.yml
      vars: {case: package_for_host_with_binary, reason: the package would not be installed, node_package_src: new.deb}

    - name: Run the role without git
      ansible.builtin.include_tasks: refusal.yml
      vars: {case: host_without_git, reason: Install them first, host_environment: {PATH: /nonexistent}}

    - name: Run the role without nftables
      ansible.builtin.include_tasks: refusal.yml
      vars: {case: host_without_chain, reason: nft finds no chain, node_firewall: nftables, node_firewall_chain: inet no-such-table input}

    - name: Find the node configuration after the refusals
      ansible.builtin.stat:
        path: "{{ node_config_dir }}/node.yaml"
      register: kept

    - name: Check that the valid file is still there
      ansible.builtin.assert:
        that: kept.stat.checksum == valid.stat.checksum

    - name: Run the role with other versions
      ansible.builtin.include_tasks: versions.yml
      vars: {older: "{{ scratch.path }}/older binary"}

    - name: Remove the scratch folder
      ansible.builtin.file:
        path: "{{ scratch.path }}"
        state: absent
      changed_when: false

- name: Try the role without a binary
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Run the role with another directory
      ansible.builtin.include_tasks: refusal.yml
      vars:
        case: package_with_other_paths
        reason: the package uses /etc/rendezvip
        node_config_dir: /nonexistent
        node_source: {directory: /nonexistent}
        node_gossip_key: rvkey1:made-by-keygen
