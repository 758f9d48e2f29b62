---
namespace: rendezvip
name: rendezvip
version: 1.0.0
readme: README.md
authors:
  - rendezvip maintainers
description: Rolls out rendezvip, virtual IP addresses on a layer-2 segment, declared in git
license:
  - MIT
  - Apache-2.0
tags:
  - networking
  - infrastructure
  - linux
dependencies: {}
repository: ""
build_ignore:
  - "*.tar.gz"
  - tests
