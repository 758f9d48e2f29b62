"""Nodes on the hosts, with the manual's kubeconfig and the privileges of the packaged service."""

import os

from bed import kubelets, manual, nodes
from bed.network import FAR
from bed.processes import sh
from bed.services import Service

CAPABILITIES = "-all,+net_admin,+net_raw"
AS_SERVICE = f"""setpriv --reuid=nobody --regid=nogroup --clear-groups --no-new-privs
    --inh-caps={CAPABILITIES} --ambient-caps={CAPABILITIES} --bounding-set={CAPABILITIES}"""


def run() -> None:
    kubelets.start_controllers()
    manual.follow("kubernetes.md", "Install on the hosts")
    nodes.declare_cluster({"web": nodes.WEB}, nodes.PATIENT)
    nodes.configure(
        source={"directory": os.path.abspath("case/vips")},
        kubernetes={"kubeconfig": os.path.abspath("case/kubeconfig")},
    )
    sh("chown -R nobody: case")
    nodes.start_all(AS_SERVICE)
    Service("web").create([FAR]).served()
