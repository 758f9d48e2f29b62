"""Runs the cases on a Debian kernel in QEMU. etcd and the API server stay outside.

The guest sees this machine's files read-only, and runs the same command line. Its network card
joins the bridge of its workers to the bridge of the API server.
"""

import os
import shlex
import subprocess
import sys
from pathlib import Path

from kit import Failure, network

from . import api
from .processes import TOP, sh

KERNELS = ("6.1", "6.12")
QEMU = TOP / "tests/kernels/qemu"
LIMIT_SECONDS = 7200

# While the guest computes, its clock counts instructions, so slow emulation ends no lease. While
# it is idle, its clock follows real time, so the API server has time to reply.
MACHINE = """
    -machine q35 -cpu qemu64,+rdrand -m 2G -nodefaults -display none -no-reboot -serial stdio
    -accel tcg,thread=single -icount shift=0,sleep=on -rtc clock=vm
    -netdev tap,id=net,ifname=guest,script=no,downscript=no
    -device virtio-net-pci,netdev=net,romfile=
    -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap
    -virtfs local,path=.,mount_tag=bed,security_model=none
"""

# Without address randomisation, QEMU translates the code of a program only once.
PARAMETERS = "console=ttyS0 quiet panic=-1 mitigations=off norandmaps init_on_alloc=0 preempt=full"

# The cases work on a copy of the bed's directory in memory, because 9p is slow.
SCRIPT = """
    "$MODPROBE" --all virtio_net veth dummy br_netfilter nf_tables nf_conntrack ip_vs_rr
    echo "$MODPROBE" >/proc/sys/kernel/modprobe
    mount -t 9p -o trans=virtio,msize=524288 bed /mnt
    mount -t tmpfs tmpfs "$KUBERNETES_BED"
    cd "$KUBERNETES_BED"
    cp -r /mnt/bin /mnt/gitconfig /mnt/ca.crt /mnt/admin.kubeconfig /mnt/fuse.nft .
    {command}
    echo $? >/mnt/guest.status
    dmesg >/mnt/kernel.log
    cp -r --no-clobber . /mnt
    echo o >/proc/sysrq-trigger
    sleep 60
"""


def downloads() -> Path:
    target = Path(os.environ.get("CARGO_TARGET_DIR", TOP / "target"))
    return Path(os.environ.get("KERNELS", target / "kernels")).resolve()


def prepare(kernel: str) -> None:
    """Downloads QEMU and the kernel, which is impossible from the bed's namespaces."""
    subprocess.run([TOP / "tests/kernels/prepare", kernel, downloads() / kernel], check=True)
    subprocess.run([QEMU, "img", "--version"], check=True, stdout=subprocess.DEVNULL)


def run_again(kernel: str) -> int:
    """Runs this script in a guest, and returns its status. It must call `join_segment` there."""
    files = downloads() / kernel
    script = write_script(files / "modprobe")
    network.ip(None, "tuntap add guest mode tap", "link set guest master segment up")
    [image] = files.glob("tree/boot/vmlinuz-*")
    command = ["timeout", "--foreground", str(LIMIT_SECONDS), str(QEMU), "system-x86_64"]
    command += [*MACHINE.split(), "-kernel", str(image), "-initrd", f"{files}/initramfs.cpio"]
    command += ["-append", f"{PARAMETERS} cryptomgr.notests script={script}"]
    subprocess.run(command, stdin=subprocess.DEVNULL, check=True, start_new_session=True)
    if not Path("guest.status").exists():
        raise Failure("the guest stopped before its cases had ended")
    return int(Path("guest.status").read_text())


def write_script(modprobe: Path) -> Path:
    variables = os.environ | {"IN_GUEST": "yes", "BED_TOKEN": api.TOKEN, "MODPROBE": str(modprobe)}
    exports = shlex.join(f"{name}={value}" for name, value in variables.items())
    command = shlex.join([sys.executable, "-Bu", f"{TOP}/tests/kubernetes/run", *sys.argv[1:]])
    script = Path("guest.sh").resolve()
    script.touch(0o600)
    script.write_text(f"export {exports} TMPDIR=/dev/shm" + SCRIPT.format(command=command))
    return script


def is_inside() -> bool:
    return "IN_GUEST" in os.environ


def join_segment() -> None:
    sh("""
        ip link add segment address 02:99:00:00:00:03 type bridge mcast_snooping 0
        ip link set eth0 master segment up
    """)
    network.configure(None, ["10.99.0.3/16"], device="segment")
