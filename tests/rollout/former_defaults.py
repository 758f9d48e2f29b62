#!/usr/bin/env python3
"""The upgrade playbook stops before it changes a host whose pool would get another meaning.

    EARLIER=DEB tests/rollout/former_defaults.py DEB RPM FOLDER [CASE...]

EARLIER is a package with the binary of 0.7.0. FOLDER keeps the Debian that the hosts boot. The cases are `package`, `binary` and
`apt_source`. Run it as root, with Ansible in PATH.
"""

import json
import os
import subprocess
from pathlib import Path

from removal import MANIFESTS, VIP, Site, main, until

EDIT = "handover: {linger: 10h}"
EARLIER = Path(os.environ.get("EARLIER", "")).resolve()


def set_variables(site: Site, **changes: object) -> None:
    path = site.home / "inventory.json"
    inventory = json.loads(path.read_text())
    hosts = inventory["all"]["hosts"]
    hosts["lb1"] = {name: value for name, value in (hosts["lb1"] | changes).items() if value is not None}
    path.write_text(json.dumps(inventory))


def versions(site: Site) -> tuple[str, str]:
    """The versions of the installed binary and of the daemon."""
    [member] = json.loads(site.host.run("rendezvip status --format json || true"))["members"]
    return site.host.run("rendezvip --version").split()[1], member["version"]


def expect_stop(site: Site) -> None:
    # The only node has no successor.
    set_variables(site, node_stop_force=True)
    try:
        site.play("upgrade")
    except AssertionError as failure:
        assert "web" in str(failure) and EDIT in str(failure), failure
    else:
        raise AssertionError("the play has upgraded the node")
    assert versions(site) == ("0.7.0", "0.7.0"), versions(site)


def expect_upgrade(site: Site, kind: str) -> None:
    site.play("upgrade")
    assert "0.7.0" not in versions(site), versions(site)
    until(lambda: f"kind: {kind}" in site.host.run(f"rendezvip why {VIP}"), f"the pool is {kind}", 30)


def make_the_edit(site: Site) -> None:
    site.host.path("/srv/vips/lab.yaml").write_text(MANIFESTS.replace("activeActive: true", EDIT))


def install(site: Site, **source: str) -> None:
    """Installs 0.7.0, with a pool that names no kind."""
    site.host.path("/srv/vips/lab.yaml").write_text(MANIFESTS.replace(", activeActive: true", ""))
    site.write_inventory(**source)
    site.play("install")


def package(site: Site) -> None:
    install(site, node_package_src=str(EARLIER))
    set_variables(site, node_package_src=str(site.deb))
    expect_stop(site)
    make_the_edit(site)
    expect_upgrade(site, "active-active")


def binary(site: Site) -> None:
    subprocess.run(["dpkg-deb", "--extract", EARLIER, site.home / "earlier"], check=True)
    install(site, node_binary_src=str(site.home / "earlier/usr/bin/rendezvip"))
    set_variables(site, node_binary_src=str(site.binary))
    expect_stop(site)
    set_variables(site, node_accept_new_defaults=True)
    expect_upgrade(site, "active-standby")


def apt_source(site: Site) -> None:
    install(site, node_package_src=str(EARLIER))
    site.host.run("""
        cd /opt
        { dpkg-deb --field rendezvip.deb; echo Filename: ./rendezvip.deb; echo Size: $(stat -c %s rendezvip.deb)
          echo SHA256: $(sha256sum <rendezvip.deb | cut -d ' ' -f 1); } >Packages
        rm -f /etc/apt/sources.list.d/*
        echo 'deb [trusted=yes] file:/opt ./' >/etc/apt/sources.list
    """)
    set_variables(site, node_package_src=None)
    expect_stop(site)
    make_the_edit(site)
    expect_upgrade(site, "active-active")


if __name__ == "__main__":
    main(__doc__, [package, binary, apt_source])
