---
argument_specs:
  main:
    short_description: Installs and configures a node of rendezvip
    description:
      - Installs the package or the binary, the key files, the node configuration and the systemd unit, and starts the node.
      - The installed binary checks the node configuration before it replaces the previous one.
      - Does not restart a running daemon. The entry point C(restart) does that, one host after the other.
    options: &options
      node_version:
        description:
          - The version that the nodes must get, such as V(0.8.0). The role refuses a binary or a package file of any other version.
          - From the apt sources or dnf repositories of the host, the role installs this version.
        type: str
      node_allow_downgrade:
        description:
          - Whether the role may replace a newer version. A lower O(node_version) alone does not permit that.
          - The default is V(false), unless the command line of the playbook C(upgrade) sets O(node_package_src) or O(node_binary_src).
        type: bool
      node_accept_new_defaults:
        description: Whether the role may upgrade a node from 0.7.0 although the meaning of a pool changes.
        type: bool
        default: false
      node_package_src:
        description:
          - The C(.deb) or C(.rpm), as a path on the controller or as a URL that the host can reach.
          - Without this variable and O(node_binary_src), the package V(rendezvip) comes from the apt sources or dnf repositories of the host.
        type: str
      node_package_checksum:
        description:
          - The checksum of a package from a URL, such as V(sha256:...). After the colon, the URL of the release's file C(SHA256SUMS) works, too.
          - Without it, the host downloads the package in each run.
        type: str
      node_package_state:
        description: The state of a package from the sources of the host. The playbook C(upgrade) uses V(latest).
        type: str
        choices: [present, latest]
        default: present
      node_binary_src:
        description: The program on the controller, for hosts without apt and dnf. The role copies it to O(node_binary_path). It overrides O(node_package_src).
        type: path
      node_binary_path:
        description: The path of the program on the host. The package installs it as V(/usr/bin/rendezvip).
        type: path
        default: "/usr/local/bin/rendezvip with O(node_binary_src), else /usr/bin/rendezvip"
      node_source:
        description:
          - 'The source of the manifests, like C(source) in the node configuration: V({git: {url: ...}}) or V({directory: ...}).'
          - For git, the role adds the fields for the variables from O(node_ssh_key) to O(node_webhook_bind). Fields that you set here have
            priority.
        type: dict
        required: true
      node_gossip_key:
        description:
          - The key file, with one or more lines of C(rendezvip keygen). The node encrypts with the first key and accepts all of them.
          - Ansible never prints it. Keep it in a vault.
        type: str
        required: true
        no_log: true
      node_name:
        description: The name of the Node that this host is.
        type: str
        default: "{{ inventory_hostname_short }}"
      node_status:
        description: Where the node writes the status, like C(status) in the node configuration. By default, to the repository of the source.
        type: dict
      node_status_signing_key:
        description:
          - An Ed25519 key for ssh, without a passphrase. It signs status commits, which protected branches can require.
          - Without it, these commits are not signed. Ansible never prints it.
        type: str
        no_log: true
      node_gossip_bind:
        description:
          - Address and port for the datagrams of other nodes. O(node_firewall) opens this port.
          - By default, the node listens on port 7847 in the address family of the Nodes.
        type: str
      node_http:
        description: Address and port of the status page and the metrics. They need no login, so use the loopback interface or a packet filter.
        type: str
        default: 127.0.0.1:9747
      node_allow:
        description: The addresses and interfaces that the repository may use on this host, like C(allow) in the node configuration.
        type: dict
      node_checks:
        description: Health checks for the field C(health) of pools, like C(checks) in the node configuration.
        type: dict
      node_hooks:
        description: Programs to run when VIPs move, like C(hooks) in the node configuration. They run as O(node_user), with the restrictions of the unit.
        type: dict
      node_import_dir:
        description:
          - The output of C(rendezvip import keepalived) on the controller, as an absolute path.
          - The role installs the checks, hooks and systemd units in its C(hosts/). The units may run scripts as root.
          - O(node_checks) and O(node_hooks) replace the imported ones.
        type: path
      node_announce:
        description: Rates of announcements per interface, like C(announce) in the node configuration.
        type: dict
      node_kubernetes:
        description: Settings for Kubernetes Services, like C(kubernetes) in the node configuration.
        type: dict
      node_kubeconfig:
        description: The content of a ServiceAccount's kubeconfig. The node then serves Kubernetes Services. Ansible never prints it.
        type: str
        no_log: true
      node_ssh_key:
        description: The private ssh key for the git server. Ansible never prints it.
        type: str
        no_log: true
      node_known_hosts:
        description: The host keys of the git server, in the format of C(known_hosts). The node refuses other servers.
        type: str
      node_git_credentials:
        description: C(user:password) or a token for https. Ansible never prints it.
        type: str
        no_log: true
      node_git_ca:
        description: The certificates of the authorities for the git server, for https, as PEM. By default, those of the host.
        type: str
      node_git_proxy:
        description:
          - The proxy for https, such as V(http://proxy.example:3128). By default, none.
          - For a proxy with a password, write C(https_proxy=...) into a file with mode 0600, and name the file with C(EnvironmentFile=) in
            O(node_unit_overrides).
        type: str
      node_verify:
        description:
          - Which commits need a signature by a key of O(node_allowed_signers) or O(node_keyring).
          - V(head) requires it for the newest commit, V(strict) for every commit since the running one. Use the same value on every node.
        type: str
        choices: [none, head, strict]
        default: none
      node_allowed_signers:
        description: The ssh keys that may sign, in the format of git's C(gpg.ssh.allowedSignersFile).
        type: str
      node_keyring:
        description: The OpenPGP keys that may sign, from C(gpg --export --armor). Forges sign merges with a key of their own.
        type: str
      node_webhook_bind:
        description:
          - Address and port for webhooks of a forge, such as V(0.0.0.0:9748). One node is enough. By default, none.
          - It requires O(node_webhook_secret). O(node_firewall) does not open this port.
        type: str
      node_webhook_secret:
        description: The secret of the webhook, with at least 16 characters. Ansible never prints it.
        type: str
        no_log: true
      node_control:
        description: The socket for commands such as C(drain). A relative path starts in O(node_state_dir).
        type: path
        default: control.sock
      node_unit_overrides:
        description:
          - The text of a drop-in for the systemd unit.
          - A status directory, or a hook that writes files, needs C(ReadWritePaths=) here.
        type: str
      node_config_dir:
        description: The directory of the node configuration and the keys. Another one requires O(node_binary_src), because the package's unit uses this one.
        type: path
        default: /etc/rendezvip
      node_state_dir:
        description: The directory for data that must survive a restart, on a disk. The role creates it and lets the unit write there.
        type: path
        default: /var/lib/rendezvip
      node_user:
        description: The user of the daemon, who owns the keys. Another one requires O(node_binary_src).
        type: str
        default: rendezvip
      node_firewall:
        description:
          - The packet filter in which the role opens the gossip port, and the IGMP and MLD queries that multicast needs.
          - V(nftables) adds rules to O(node_firewall_chain) and to the file that the host loads at boot. V(firewalld) changes the default zone.
        type: str
        choices: [none, nftables, firewalld]
        default: none
      node_firewall_sources:
        description: The networks of the other nodes. If the list is empty, the port is open for all.
        type: list
        elements: str
        default: []
      node_firewall_chain:
        description: Family, table and chain that filter incoming packets, for V(nftables).
        type: str
        default: inet filter input
      node_manage_service:
        description: Whether to install and start the service. Set it to V(false) to build an image without a running systemd.
        type: bool
        default: true
      node_settle_seconds:
        description: Time limit for a drain, and for the return to the cluster after a restart.
        type: int
        default: 120
      node_reboot_seconds:
        description: Time limit for a host's reboot.
        type: int
        default: 900
      node_accept_setbacks:
        description: Whether to continue after a restart that leaves a node worse off, for example unable to serve some VIPs.
        type: bool
        default: false
      node_linger_seconds:
        description:
          - How long a drained node accepts traffic for its former VIPs before it restarts.
          - Only clients that ignore announcements need this. 30 seconds are enough for them.
        type: int
        default: 0
      node_stop_wait_seconds:
        description: Time limit for a yes from C(rendezvip may-stop), before a restart or a removal.
        type: int
        default: 15
      node_stop_ignore:
        description:
          - The reasons of C(rendezvip may-stop) for which you accept an outage.
          - A restart always accepts V(TooFewVoters) and V(OnlyOwner), because waiting does not help.
        type: list
        elements: str
        choices: [NoQuorum, TooFewVoters, Unsettled, NoSuccessor, OnlyOwner]
        default: []
      node_stop_force:
        description: Whether to restart or remove the node without asking it. A daemon that does not answer requires this.
        type: bool
        default: false
      node_check_source:
        description: Whether to fail if C(rendezvip doctor) finds that the node cannot fetch or push. Set it to V(false) while the git server is down.
        type: bool
        default: true
      node_check_joined:
        description: Whether the playbook C(install) fails if the node has no quorum. Set it to V(false) to install a node before its peers.
        type: bool
        default: true
      node_adopt:
        description: Whether the role fails instead of changing a setting in a node configuration that it has not written.
        type: bool
        default: false
  joined:
    short_description: Waits up to O(node_settle_seconds) until the node is part of its cluster, and reports the served VIPs
    options: *options
  restart:
    short_description: Drains and restarts a node if its program or configuration changed
    description:
      - Use it with C(serial=1). It fails before the drain if C(rendezvip may-stop) says no.
      - If the node does not return, or is worse off than before, the task fails and ends the play.
    options: *options
  reboot:
    short_description: Drains and reboots a host, with the checks of C(restart)
    options: *options
  keys:
    short_description: Changes the key file and reloads the keys
    options:
      node_keys_step:
        description: V(install) adds the new key, V(use) encrypts with it, V(remove) removes all others.
        type: str
        choices: [install, use, remove]
        required: true
      node_gossip_key_new:
        description: The new key, one line of C(rendezvip keygen). Ansible never prints it.
        type: str
        default: "The content of O(node_gossip_key_new_src)"
        no_log: true
      node_gossip_key_new_src:
        description: The file on the controller with the new key. Required without O(node_gossip_key_new).
        type: path
  remove:
    short_description: Uninstalls the node, with all files of C(main)
    description:
      - Fails before it changes anything if C(rendezvip may-stop) says no, unless the play includes all nodes of the cluster.
    options: *options
