"""Emulated machines: their command line, and the control of one that runs systemd."""

import json
import os
import re
import socket
import time
from pathlib import Path

from kit import Failure
from kit.network import ip
from kit.waiting import until
from network import mac, port, spawn

QEMU = str(Path(__file__).resolve().parent.parent / "kernels/qemu")


def disk(kernel: str) -> Path:
    return Path(os.environ["KERNELS"], kernel, "disk")


def is_arm64(kernel: str) -> bool:
    return "-arm64" in kernel


def command_line(kernel: str, options: str, parameters: str) -> list[str]:
    """Boots the kernel with the file `initramfs` of the working directory."""
    [image] = Path(os.environ["KERNELS"], kernel, "tree/boot").glob("vmlinuz-*")
    if is_arm64(kernel):
        # The CPUs of the Raspberry Pi 5 and 4. The older one has no 16 KiB pages.
        cpu = "cortex-a76" if kernel.endswith("-16k") else "cortex-a72"
        machine = ["system-aarch64", "-machine", "virt", "-cpu", cpu]
        parameters += " console=ttyAMA0"
    else:
        machine = ["system-x86_64", "-machine", "q35", "-cpu", "qemu64,+rdrand"]
        parameters += " console=ttyS0"
    # Without address randomisation, QEMU translates the code of a program only once.
    parameters += " loglevel=3 panic=-1 mitigations=off norandmaps init_on_alloc=0 cryptomgr.notests"
    return [QEMU, *machine, "-nodefaults", "-display", "none",
            "-kernel", str(image), "-initrd", "initramfs", "-append", parameters, *options.split()]


def connect(path: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    until(lambda: connection.connect_ex(path) == 0, "QEMU starts", 60, pause=0.1)
    return connection


class Guest:
    """Node a, with virtio-net on one of the two switches."""

    def __init__(self, kernel: str, side: int, options: str = "") -> None:
        self.kernel = kernel
        self.side = side
        name = port("a", side)
        options += f"""
            -accel tcg -m 512 -drive file=disk.qcow2,if=virtio,cache=unsafe
            -netdev tap,id=net,ifname={name},script=no,downscript=no -device virtio-net-pci,netdev=net,mac={mac("a")},romfile=
            -serial file:{name}.log -serial unix:{name}.shell,server=on,wait=off -qmp unix:{name}.qmp,server=on,wait=off"""
        parameters = "net.ifnames=0 tsc=reliable no_timer_check quiet systemd.wants=commands.service"
        self.process = spawn("switches", command_line(kernel, options, parameters), "qemu")
        self.shell = connect(f"{name}.shell")
        self.monitor = connect(f"{name}.qmp").makefile("rw")
        self.qmp("qmp_capabilities")
        ip("switches", f"link set {name} master switch{side} up")

    def qmp(self, command: str, arguments: dict | None = None) -> dict | str:
        print(json.dumps({"execute": command, "arguments": arguments or {}}), file=self.monitor, flush=True)
        for reply in map(json.loads, self.monitor):
            if "error" in reply:
                raise Failure(f"QEMU refuses {command}: {reply['error']}")
            if "return" in reply:
                return reply["return"]
        raise Failure("QEMU has ended")

    def snapshot(self, command: str) -> None:
        """Runs `savevm` or `loadvm`."""
        if error := self.qmp("human-monitor-command", {"command-line": f"{command} snapshot"}):
            raise Failure(f"{command} failed: {error}")

    def send(self, command: str) -> int:
        """Starts a shell command, and returns the mark of its output."""
        mark = time.monotonic_ns()
        escaped = command.replace("\\", "\\\\").replace("\n", "\\n")
        self.shell.sendall(f"{mark} {escaped}\n".encode())
        return mark

    def run(self, command: str, seconds: float = 600) -> str:
        self.shell.settimeout(seconds)
        mark = self.send(command)
        output = ""
        while not (result := re.search(rf"<{mark}>\n(.*)</{mark} (\d+)>", output, re.DOTALL)):
            received = self.shell.recv(65536)
            if not received:
                raise Failure("QEMU has ended")
            output += received.decode(errors="replace")
        if result[2] != "0":
            raise Failure(f"`{command.splitlines()[0]}` failed in the guest: {result[1]}")
        return result[1]

    def write(self, path: str, text: str) -> None:
        self.run(f"cat >{path} <<'END'\n{text.rstrip()}\nEND")

    def boot_id(self) -> str | None:
        try:
            return self.run("cat /proc/sys/kernel/random/boot_id", 5)
        except (TimeoutError, Failure):
            # The guest is booting, or its shutdown has killed the command.
            return None

    def wait_for_boot(self, earlier: str | None = None) -> None:
        until(lambda: self.boot_id() not in (None, earlier), "the guest boots", 900, pause=0.5)
        self.run("until systemctl is-active --quiet multi-user.target; do sleep 3; done")

    def migrate(self) -> "Guest":
        """Moves the running guest to another QEMU on the other switch."""
        successor = Guest(self.kernel, 1 - self.side, "-incoming unix:migration")
        self.qmp("migrate-set-parameters", {"downtime-limit": 100})
        self.qmp("migrate", {"uri": "unix:migration"})
        until(lambda: self.qmp("query-migrate")["status"] == "completed",
              lambda: f"the migration ends: {self.qmp('query-migrate')}", 300, pause=0.1)
        self.process.terminate()
        self.process.wait()
        return successor
