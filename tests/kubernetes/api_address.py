#!/usr/bin/env python3
"""Runs examples/kubernetes with real API servers: the VIP follows /readyz, and clients verify its certificate.

    tests/kubernetes/api_address.py RENDEZVIP

Run it as root, with kubeadm, kube-apiserver, etcd, curl and openssl in PATH. It changes nothing outside its own namespaces.
kubeadm writes the certificates and the servers' command lines. There is no kubelet, and the servers share one etcd.
"""

import os
import re
import shlex
import shutil
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from bed.processes import TOP, running, sh, start
from kit import network, waiting
from kit.isolation import isolate

VIP, CLIENT = "10.99.0.100", "10.99.0.200"
ETCD = f"http://{CLIENT}:2379"
HOSTS = {"cp-1": "10.99.0.10", "cp-2": "10.99.0.11", "cp-3": "10.99.0.12"}


def main():
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    rendezvip = Path(sys.argv[1]).resolve()
    os.chdir(isolate())
    network.add_bridge("segment", [f"{CLIENT}/24"])
    # kubeadm writes to /etc/kubernetes.
    sh(f"""mkdir /run/upper /run/work
        mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc; rm -rf /etc/kubernetes
        {rendezvip} keygen >gossip.key; chmod 600 gossip.key; mkdir vips""")
    # Nothing here measures time, and starting API servers compete with the daemons for the CPU.
    manifests = (TOP / "examples/kubernetes/vips.yaml").read_text()
    Path("vips/vips.yaml").write_text(manifests.replace("kind: Cluster\n", "kind: Cluster\nspec: {failover: {heartbeat: 500ms}}\n"))
    start("etcd", f"etcd --listen-client-urls {ETCD} --advertise-client-urls {ETCD}")
    hosts = [Host(name, address, rendezvip) for name, address in HOSTS.items()]
    sh("openssl req -x509 -newkey rsa:2048 -noenc -subj /O=system:masters/CN=admin -CA cp-1/pki/ca.crt -CAkey cp-1/pki/ca.key "
       "-keyout admin.key -out admin.crt")
    scenario(*hosts)


def scenario(first, second, third):
    def is_served_by(host):
        owners = [one for one in (first, second, third) if f" {VIP}/" in sh(f"ip -n {one.name} -o address")]
        return owners == [host] and ask(VIP, "/api/v1/namespaces/kube-system") == "200" and host.address in server_names()

    until("the nodes have a quorum", lambda: "quorum with 3 nodes" in first.status())
    first.serve()
    until("the first API server gets the VIP, as in `kubeadm init`", lambda: is_served_by(first))

    second.serve()
    third.serve("--anonymous-auth=false")
    until("the other API servers are ready", lambda: all(ask(one.address, "/readyz") == "200" for one in (second, third)))
    assert ask(third.address, "/readyz", anonymous=True) == "401"

    # During its shutdown delay a server fails only /readyz, so a check of the port would leave the VIP there.
    first.server.terminate()
    until("the VIP leaves a server that shuts down", lambda: is_served_by(second))
    assert (ask(first.address, "/readyz"), ask(first.address, "/livez")) == ("500", "200")

    first.server.kill()
    first.server.wait()
    first.serve()
    until("the restarted server is ready", lambda: ask(first.address, "/readyz") == "200")
    second.server.kill()
    until("the VIP leaves a server that crashed", lambda: is_served_by(first))

    # The kind of check for k3s, which refuses anonymous requests.
    sh("""sed -i 's|health: .*|health: [{tcp: "localhost:6443"}]|' vips/vips.yaml""")
    first.server.kill()
    until("with a TCP check, a server without anonymous access gets the VIP", lambda: is_served_by(third))


class Host:
    """A network namespace with a daemon, and the files of kubeadm."""

    def __init__(self, name, address, rendezvip):
        self.name, self.address, self.server = name, address, None
        here = Path(name).resolve()
        here.mkdir()
        network.add_host(name)
        network.plug(name, "segment", name)
        network.configure(name, [f"{address}/24"], [CLIENT])
        (here / "node.yaml").write_text(f"apiVersion: rendezvip/v1\nkind: Agent\nnode: {name}\nsource: {{directory: {here.parent}/vips}}\n"
                                        f"gossip: {{keyFile: {here.parent}/gossip.key}}\nstateDir: {here}/state\n")
        self.status = lambda: sh(f"ip netns exec {name} {rendezvip} status --config {here}/node.yaml || true")
        start(name, f"{rendezvip} run --config {here}/node.yaml", name)

        # `kubeadm join --control-plane` copies the same files.
        (here / "pki").mkdir()
        if name != "cp-1":
            for file in ("ca.crt", "ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt", "front-proxy-ca.key"):
                shutil.copy(Path("cp-1/pki") / file, here / "pki")
        flags = re.search(r"kubeadm init (--control-plane-endpoint \S+)", (TOP / "docs/api-address.md").read_text())[1]
        flags += f" --apiserver-advertise-address {address} --cert-dir {here}/pki --kubernetes-version $(kubeadm version -o short)"
        for phase in ("certs all", "control-plane apiserver"):
            sh(f"ip netns exec {name} kubeadm init phase {phase} {flags}")
        self.flags = re.findall(r"^ +- (--(?!etcd-)\S+)$", Path("/etc/kubernetes/manifests/kube-apiserver.yaml").read_text(), re.MULTILINE)

    def serve(self, *more):
        flags = [*self.flags, f"--etcd-servers={ETCD}", "--shutdown-delay-duration=1h", *more]
        start(f"{self.name}-api", shlex.join(["kube-apiserver", *flags]), self.name)
        self.server = running[f"{self.name}-api"]


def ask(address, path, anonymous=False):
    """The HTTP status of a request that verifies the server's certificate."""
    client = "" if anonymous else "--cert admin.crt --key admin.key"
    return sh(f"curl -s --noproxy '*' -m 5 -o /dev/null -w '%{{http_code}}' --cacert cp-1/pki/ca.crt {client} https://{address}:6443{path} || true")


def server_names():
    """The names in the certificate behind the VIP, which tell the servers apart."""
    names = sh(f"timeout 5 openssl s_client -connect {VIP}:6443 </dev/null | openssl x509 -noout -ext subjectAltName || true")
    return re.findall(r"IP Address:([\d.]+)", names)


def until(what, holds):
    waiting.until(holds, lambda: f"{what}\n{sh('tail -n 15 *.log')}", 300, pause=0.5)
    print(f"ok: {what}")


if __name__ == "__main__":
    main()
