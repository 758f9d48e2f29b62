---
- name: Create a folder for the package
  ansible.builtin.file:
    path: /var/cache/rendezvip
    state: directory
    owner: root
    group: root
    mode: "0755"
  when: node_package_src is defined

- name: Copy the package to the host
  ansible.builtin.copy:
    src: "{{ node_package_src }}"
    dest: "{{ node_package_file }}"
    owner: root
    group: root
    mode: "0644"
  when:
    - node_package_src is defined
    - node_package_src is not search('://')
  register: node_package_copied

- name: Download the package
  ansible.builtin.get_url:
    url: "{{ node_package_src }}"
    dest: "{{ node_package_file }}"
    checksum: "{{ node_package_checksum | default(omit) }}"
    force: "{{ node_package_checksum is not defined }}" # Without a checksum, an earlier file would stay.
    owner: root
    group: root
    mode: "0644"
  when:
    - node_package_src is defined
    - node_package_src is search('://')
  register: node_package_downloaded

# apt and dnf cannot examine a file that a dry run has not copied.
- name: Install the package file (dry run)
  ansible.builtin.debug:
    msg: A real run installs {{ node_package_src | urlsplit('path') | basename }}, unless the host has that version.
  changed_when: true
  when: node_package_is_predicted
  notify: Predict a restart

- name: Check the package file
  when:
    - node_package_src is defined
    - not node_package_is_predicted
  block:
    - name: Read the version of the package file
      ansible.builtin.command:
        cmd: "{{ node_query_deb if ansible_facts['pkg_mgr'] == 'apt' else node_query_rpm }}"
      vars:
        node_query_deb: dpkg-deb --field {{ node_package_file }} Version
        node_query_rpm: rpm --query --queryformat %{VERSION}-%{RELEASE} --package {{ node_package_file }}
      register: node_package_offered
      changed_when: false
      check_mode: false

    - name: Check the version of the package file
      ansible.builtin.include_tasks: version.yml
      vars:
        node_version_offered: "{{ node_package_offered.stdout.rsplit('-', 1) | first }}"

- name: Check the version to install from the sources of the host
  ansible.builtin.include_tasks: version.yml
  vars:
    node_version_offered: "{{ node_version }}"
  when:
    - node_package_src is not defined
    - node_version is defined

- name: Check the pools before an upgrade
  ansible.builtin.include_tasks: former_defaults.yml
  when: not node_accept_new_defaults | bool

# apt and dnf also know the order of two packages of one version.
- name: Install the file with apt
  ansible.builtin.apt:
    deb: "{{ node_package_file }}"
    allow_downgrade: "{{ node_allow_downgrade }}"
  when:
    - node_package_src is defined
    - ansible_facts['pkg_mgr'] == 'apt'
    - not node_package_is_predicted
  notify: Predict a restart

- name: Install the file with dnf
  ansible.builtin.dnf:
    name: "{{ node_package_file }}"
    allow_downgrade: "{{ node_allow_downgrade }}"
    disable_gpg_check: true # Only packages in a repository are signed one by one.
  when:
    - node_package_src is defined
    - ansible_facts['pkg_mgr'] != 'apt'
    - not node_package_is_predicted
  notify: Predict a restart

- name: Install the package from the apt sources of the host
  ansible.builtin.apt:
    name: rendezvip{{ '=' ~ node_version ~ '-*' if node_version is defined else '' }}
    allow_downgrade: "{{ node_allow_downgrade }}"
    state: "{{ 'present' if node_version is defined else node_package_state }}"
    update_cache: "{{ node_package_state == 'latest' }}"
  when:
    - node_package_src is not defined
    - ansible_facts['pkg_mgr'] == 'apt'
  notify: Predict a restart

- name: Install the package from the dnf repositories of the host
  ansible.builtin.dnf:
    name: rendezvip{{ '-' ~ node_version if node_version is defined else '' }}
    allow_downgrade: "{{ node_allow_downgrade }}"
    state: "{{ 'present' if node_version is defined else node_package_state }}"
  when:
    - node_package_src is not defined
    - ansible_facts['pkg_mgr'] != 'apt'
  notify: Predict a restart
