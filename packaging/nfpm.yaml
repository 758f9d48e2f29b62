# yaml-language-server: $schema=https://nfpm.goreleaser.com/schema.json
# The Debian and RPM packages. `packaging/build` sets the variables and runs nfpm at the top of the tree.
name: rendezvip
arch: ${GOARCH}
version: ${VERSION}
version_schema: none
release: ${RELEASE}
section: net
maintainer: rendezvip maintainers <maintainers@rendezvip.example>
license: MIT OR Apache-2.0
description: |
  Virtual IP addresses declared in git
  Every node of a segment follows a git repository that declares virtual IP addresses. The nodes agree on one owner for
  each address, answer ARP and neighbour discovery for it, and write the status back to git. An owner that is dead, hung or
  cut off stops answering before its successor starts, which the kernel enforces.
umask: 0o022
overrides:
  deb:
    depends: [systemd, git (>= 1:2.29), gpgv, openssh-client]
  # The distributions name these packages differently.
  rpm:
    depends: [systemd, /usr/bin/git, /usr/bin/gpgv, /usr/bin/ssh]
rpm:
  compression: zstd
deb:
  compression: xz
scripts:
  postinstall: packaging/scripts/postinstall
  preremove: packaging/scripts/preremove
  postremove: packaging/scripts/postremove
contents:
  # rpm removes only the folders that the package names.
  - {dst: /etc/needrestart, type: dir}
  - {dst: /etc/needrestart/conf.d, type: dir}
  - {dst: /etc/rendezvip, type: dir}
  - {dst: /usr/share/rendezvip, type: dir}
  - {dst: /usr/share/rendezvip/schemas, type: dir}
  - {dst: /usr/share/doc/rendezvip, type: dir}
  - {dst: /usr/share/doc/rendezvip/internals, type: dir}
  - {dst: /usr/share/fish, type: dir}
  - {dst: /usr/share/fish/vendor_completions.d, type: dir}
  - {dst: /usr/share/zsh/site-functions, type: dir, packager: rpm}
  - {src: "${STAGE}/rendezvip", dst: /usr/bin/rendezvip, expand: true, file_info: {mode: 0755}}
  - {src: packaging/node.yaml, dst: /etc/rendezvip/node.yaml, type: config|noreplace}
  # Not a configuration file: dpkg would stop and ask on a host where `init` or the role has written an earlier version.
  - {src: ansible/roles/node/files/needrestart.conf, dst: /etc/needrestart/conf.d/rendezvip.conf}
  - {src: ansible/roles/node/files/rendezvip.service, dst: /usr/lib/systemd/system/rendezvip.service}
  - {src: ansible/roles/node/files/rendezvip-shutdown.service, dst: /usr/lib/systemd/system/rendezvip-shutdown.service}
  - {dst: /usr/libexec/rendezvip, type: dir}
  - {src: ansible/roles/node/files/follow-pools, dst: /usr/libexec/rendezvip/follow-pools, file_info: {mode: 0755}}
  - {src: "ansible/roles/node/files/rendezvip-pool@.target", dst: "/usr/lib/systemd/system/rendezvip-pool@.target"}
  - {src: "ansible/roles/node/files/rendezvip-pool-state@.service", dst: "/usr/lib/systemd/system/rendezvip-pool-state@.service"}
  - {src: ansible/roles/node/files/rendezvip-pools.path, dst: /usr/lib/systemd/system/rendezvip-pools.path}
  - {src: ansible/roles/node/files/rendezvip-pools.service, dst: /usr/lib/systemd/system/rendezvip-pools.service}
  - {src: packaging/rendezvip.sysusers, dst: /usr/lib/sysusers.d/rendezvip.conf}
  - {src: "${STAGE}/man/*", dst: /usr/share/man/man1/, expand: true}
  - {src: "${STAGE}/completions/rendezvip.bash", dst: /usr/share/bash-completion/completions/rendezvip, expand: true}
  - {src: "${STAGE}/completions/rendezvip.fish", dst: /usr/share/fish/vendor_completions.d/rendezvip.fish, expand: true}
  - {src: "${STAGE}/completions/_rendezvip", dst: /usr/share/zsh/vendor-completions/_rendezvip, expand: true, packager: deb}
  - {src: "${STAGE}/completions/_rendezvip", dst: /usr/share/zsh/site-functions/_rendezvip, expand: true, packager: rpm}
  - {src: packaging/copyright, dst: /usr/share/doc/rendezvip/copyright}
  - {src: /usr/share/common-licenses/LGPL-2.1, dst: /usr/share/doc/rendezvip/LGPL-2.1}
  - {src: "LICENSE-*", dst: /usr/share/doc/rendezvip/}
  - {src: "docs/*.*", dst: /usr/share/doc/rendezvip/}
  - {src: "docs/internals/*.md", dst: /usr/share/doc/rendezvip/internals/}
  - {src: examples, dst: /usr/share/doc/rendezvip/examples, type: tree}
  - {src: "schemas/*.json", dst: /usr/share/rendezvip/schemas/}
  - {src: "ansible/playbooks/files/*", dst: /usr/share/rendezvip/}
  - {src: pipelines, dst: /usr/share/rendezvip/pipelines, type: tree}
  # For inventories without their own copy of the collection.
  - {dst: /usr/share/ansible, type: dir}
  - {dst: /usr/share/ansible/collections, type: dir}
  - {dst: /usr/share/ansible/collections/ansible_collections, type: dir}
  - {dst: /usr/share/ansible/collections/ansible_collections/rendezvip, type: dir}
  - {src: ansible, dst: /usr/share/ansible/collections/ansible_collections/rendezvip/rendezvip, type: tree}
