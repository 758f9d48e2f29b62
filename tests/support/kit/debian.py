"""The Debian that hosts boot. A directory keeps it between runs, and hosts only read it."""

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

DEBIAN_ROOT = Path(__file__).resolve().parents[3] / "packaging/debian-root"
RELEASE = "bookworm"
MIRROR = "http://deb.debian.org/debian"
# A typical server: systemd, ssh, ping, the Python that Ansible needs, and both packet filters. The git server uses git.
PACKAGES = ["dbus", "firewalld", "git", "iproute2", "iputils-ping", "libpam-systemd", "netbase", "nftables", "openssh-server", "procps",
            "python3", "python3-apt", "systemd-sysv"]
# The packages that docs/services.md names.
SERVICES = ["conntrackd", "dns-root-data", "haproxy", "nginx", "patroni", "postfix", "postgresql-15", "python3-cryptography",
            "python3-pysyncobj", "redis-sentinel", "redis-server", "unbound"]
# These units only cost time on hosts that live for some minutes.
MASKED = ["apt-daily.timer", "apt-daily-upgrade.timer", "console-getty.service", "dpkg-db-backup.timer", "e2scrub_all.timer",
          "fstrim.timer", "getty@.service", "systemd-logind.service", "systemd-tmpfiles-clean.timer"]


def root(keep: Path) -> Path:
    """Returns the root file system. Creates it first if necessary."""
    made = keep / f"debian-{RELEASE}"
    keep.mkdir(parents=True, exist_ok=True)
    # Another process may be creating it.
    with (keep / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        make(keep, made)
    return made


def root_with_services(keep: Path, name: str = "services", services: list[str] = SERVICES) -> Path:
    """Returns a copy of the root file system on which apt has installed the services."""
    base, made = root(keep), keep / f"debian-{RELEASE}-{name}"
    stamp, wanted = made / "etc" / "rollout-packages", " ".join(PACKAGES + services)
    with (keep / "services.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if stamp.exists() and stamp.read_text() == wanted:
            return made
        shutil.rmtree(made, ignore_errors=True)
        subprocess.run(["cp", "--archive", base, made], check=True)
        # The services start when a host boots, with the files of their packages.
        install = f"""
            mount -t proc proc {made}/proc
            mount --rbind /dev {made}/dev
            printf '#!/bin/sh\nexit 101\n' | install /dev/stdin {made}/usr/sbin/policy-rc.d
            export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
            chroot {made} apt-get -qq update
            chroot {made} apt-get -qq install -y --no-install-recommends {" ".join(services)}
            chroot {made} apt-get clean
            rm {made}/usr/sbin/policy-rc.d"""
        done = subprocess.run(["unshare", "--mount", "--pid", "--fork", "sh", "-ec", install], stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, check=False)
        if done.returncode != 0:
            raise SystemExit(f"cannot install the services:\n{done.stdout[-4000:]}")
        stamp.write_text(wanted)
    return made


def make(keep: Path, made: Path):
    stamp = made / "etc" / "rollout-packages"
    if stamp.exists() and stamp.read_text() == " ".join(PACKAGES):
        return
    shutil.rmtree(made, ignore_errors=True)
    # Nobody needs this tree after a power cut, so dpkg need not wait for the disk.
    options = ["--variant=minbase", "--dpkgopt=force-unsafe-io", f"--include={','.join(PACKAGES)}"]
    subprocess.run([DEBIAN_ROOT, *options, RELEASE, made, MIRROR], check=True)
    for unit in MASKED:
        (made / "etc/systemd/system" / unit).unlink(missing_ok=True)
        os.symlink("/dev/null", made / "etc/systemd/system" / unit)
    # Debian enables firewalld at its installation, but only one host uses it. logind is masked, so sessions do not register.
    for command in ("systemctl disable --quiet firewalld", "pam-auth-update --package --remove systemd"):
        subprocess.run(["chroot", str(made), *command.split()], check=True)
    stamp.write_text(" ".join(PACKAGES))
