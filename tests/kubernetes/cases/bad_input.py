"""Text from Kubernetes stays text, and no Service gets a node to answer outside its pools."""

import re
import time

from bed import client, nodes
from bed.network import FAR, both
from bed.processes import attempt, expect, sh, until
from bed.services import Service, wish

TEXT = "<b>bold</b> [link](//lab.example) | \x1b[31m\ninjected: true"
OFFICE = {"addresses": both(140), "services": {"namespaces": ["office"]}}


def run() -> None:
    nodes.create({"web": nodes.WEB, "office": OFFICE}, nodes.PATIENT)
    Service("requests").create([FAR], annotations=wish(both(200)))
    Service("external").create([FAR], externalIPs=[*both(201), *both(119)])
    for name, number in {"outside": 202, "other-namespace": 140}.items():
        # An impossible request keeps the allocator from replacing the status.
        service = Service(name).create([FAR], annotations=wish(both(number)))
        service.set_addresses(both(number))
    Service("odd-pool").create([FAR], annotations={"metallb.io/address-pool": TEXT})
    Service("odd-address").create([FAR], annotations=wish([TEXT]))
    Service("last").create([FAR]).served()
    time.sleep(2)
    text_stays_text()
    for number in (200, 201, 202, 119, 140):
        expect(f"nobody announces {both(number)}", not any(map(client.announcers, both(number))))

    for request in ("get secrets", "update services", "patch nodes", "update configmaps/coredns"):
        account = "system:serviceaccount:kube-system:rendezvip"
        answer = attempt(f"kubectl -n kube-system auth can-i {request} --as {account}").stdout
        expect(f"the nodes may not {request}", answer.startswith("no"), answer)


def text_stays_text() -> None:
    until("the status in git has the text", lambda: "bold" in nodes.status_file("services.yaml"))
    outputs = {
        "services.yaml": nodes.status_file("services.yaml"),
        "SUMMARY.md": nodes.status_file("SUMMARY.md"),
        "git log": sh("git -C case/vips.git log rendezvip/status"),
        "status": attempt(nodes.on(1, "status")).stdout,
        "why": attempt(nodes.on(1, "why shop/odd-pool")).stdout,
        "the log": sh("cat rendezvip-?.log"),
    }
    for name, text in outputs.items():
        is_plain = "\x1b" not in text and "\ninjected" not in text
        expect(f"{name} has no control characters", text and is_plain, text)
    prose = re.sub(r"\\.|`[^`\n]*`", "", outputs["SUMMARY.md"])
    expect("the summary has no foreign markup", "<b>bold" not in prose and "[link](" not in prose)
