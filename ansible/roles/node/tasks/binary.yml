---
# An inventory may name a package for a group and a binary for some of its hosts. The task's own variables hide the inventory's,
# so the check sees only those of the command line.
- name: Refuse a package that the binary would override
  ansible.builtin.assert:
    that: node_package_src == '' or node_binary_src != ''
    fail_msg: >-
      The inventory sets node_binary_src for this host, so the package would not be installed.
      Name the new binary with -e node_binary_src=FILE. The release's archive has it as bin/rendezvip.
    quiet: true
  vars:
    node_package_src: ""
    node_binary_src: ""

- name: Report that the binary overrides the package
  ansible.builtin.debug:
    msg: This host gets the binary of node_binary_src, and ignores node_package_src.
  when: node_package_src is defined

- name: Look for git and ssh
  ansible.builtin.command:
    cmd: sh -c 'git --version && ssh -V'
  register: node_programs
  changed_when: false
  failed_when: false
  check_mode: false
  when: node_source.git is defined

- name: Refuse hosts without git or ssh
  ansible.builtin.assert:
    that: node_programs.rc == 0
    fail_msg: The daemon fetches with the host's git and ssh. Install them first, such as the packages git and openssh-client.
    quiet: true
  when: node_source.git is defined

# This runs a temporary copy on the host, because the controller may have another architecture.
- name: Read the version of the binary
  ansible.builtin.script:
    cmd: "{{ node_binary_src | expanduser | quote }} --version"
  register: node_binary_offered
  changed_when: false
  check_mode: false

- name: Check the version of the binary
  ansible.builtin.include_tasks: version.yml
  vars:
    node_version_offered: "{{ (node_binary_offered.stdout_lines | select('match', 'rendezvip ') | first).split()[1] }}"

- name: Check the pools before an upgrade
  ansible.builtin.include_tasks: former_defaults.yml
  when: not node_accept_new_defaults | bool

- name: Create the user of the daemon
  ansible.builtin.user:
    name: "{{ node_user }}"
    comment: rendezvip, virtual IP addresses
    system: true
    home: "{{ node_state_dir }}"
    create_home: false
    shell: /usr/sbin/nologin
  when: node_user != 'root'

- name: Install the binary
  ansible.builtin.copy:
    src: "{{ node_binary_src }}"
    dest: "{{ node_binary_path }}"
    owner: root
    group: root
    mode: "0755"
    validate: "%s --version"
  notify: Predict a restart

- name: Create the directory for the script that starts pool targets
  ansible.builtin.file:
    path: "{{ node_libexec_dir }}"
    state: directory
    owner: root
    group: root
    mode: "0755"
  when: node_manage_service

- name: Install the script that starts pool targets
  ansible.builtin.copy:
    src: follow-pools
    dest: "{{ node_libexec_dir }}/follow-pools"
    owner: root
    group: root
    mode: "0755"
  when: node_manage_service

- name: Write the units
  ansible.builtin.copy:
    content: >-
      {{ lookup('ansible.builtin.file', item)
         | replace('/usr/bin/rendezvip', node_binary_path)
         | replace('/usr/libexec/rendezvip', node_libexec_dir)
         | replace('/etc/rendezvip', node_config_dir)
         | regex_replace('(User|Group)=rendezvip', '\1=' ~ node_user) ~ '
      ' }}
    dest: /etc/systemd/system/{{ item }}
    owner: root
    group: root
    mode: "0644"
  loop: "{{ node_units }}"
  when: node_manage_service
  notify: Read the units again

- name: Create the folder for settings of needrestart
  ansible.builtin.file:
    path: /etc/needrestart/conf.d
    state: directory
    owner: root
    group: root
    mode: "0755"
  when: node_manage_service

- name: Prevent needrestart from restarting all nodes at once
  ansible.builtin.copy:
    src: needrestart.conf
    dest: /etc/needrestart/conf.d/rendezvip.conf
    owner: root
    group: root
    mode: "0644"
  when: node_manage_service
