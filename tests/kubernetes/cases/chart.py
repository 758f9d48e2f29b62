"""The chart's options, its liveness probe, and the examples for Flux and Argo CD. No pod runs."""

import ctypes
import json
from pathlib import Path
from typing import Any

from bed import api, nodes, roster
from bed.nodes import CHART
from bed.processes import attempt, expect, kill, running, sh, until

EXAMPLES = CHART.parent / "examples"
SOURCE = "--set config.source.git.url=/srv/vips.git"
PTRACE_DETACH = 17
PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207


def run() -> None:
    options()
    reused_values()
    without_node_list()
    uninstall_beside_a_roster()
    examples()
    init_below_flux()
    liveness()


def objects(command: str) -> dict[str, Any]:
    """The objects that a command prints as YAML, by kind."""
    as_json = """kubectl label --local -f - read=true -o 'jsonpath={@}{"\\n"}'"""
    lines = sh(f"set -o pipefail; {command} | {as_json}").splitlines()
    return {found["kind"]: found for found in map(json.loads, lines)}


def template(arguments: str, chart: Path = CHART) -> str:
    return f"helm template rendezvip {chart} -n kube-system {arguments}"


def pod(arguments: str, chart: Path = CHART) -> Any:
    """The DaemonSet's pod, as the API server accepts it."""
    render = template(f"{arguments} -s templates/daemonset.yaml", chart)
    return json.loads(sh(f"{render} | kubectl create --dry-run=server -o json -f -"))["spec"]["template"]


def options() -> None:
    contexts = "podSecurityContext.seLinuxOptions.type=spc_t,securityContext.readOnlyRootFilesystem=false"
    spec = pod(f"{SOURCE} --set {contexts},livenessProbe.enabled=false")["spec"]
    expect("the pod has its context", spec["securityContext"]["seLinuxOptions"]["type"] == "spc_t")
    context = spec["containers"][0]["securityContext"]
    expect("a value replaces a default", context["readOnlyRootFilesystem"] is False)
    expect("the other defaults stay", "NET_ADMIN" in context["capabilities"]["add"])
    expect("the probe can be turned off", "livenessProbe" not in spec["containers"][0])

    monitored = f"{SOURCE} --set podMonitor.enabled=true,podMonitor.labels.release=prometheus"
    expect("a PodMonitor needs an open port", "config.http" in attempt(template(monitored)).stderr)
    monitored += " --set config.http=0.0.0.0:9000"
    monitor = objects(template(monitored))["PodMonitor"]
    target = pod(monitored)
    ports = {it["name"]: it["containerPort"] for it in target["spec"]["containers"][0]["ports"]}
    expect("it has the label for Prometheus", monitor["metadata"]["labels"]["release"] == "prometheus")
    expect("it selects the pods", monitor["spec"]["selector"]["matchLabels"] == target["metadata"]["labels"])
    expect("it names their port", ports[monitor["spec"]["podMetricsEndpoints"][0]["port"]] == 9000)


def reused_values() -> None:
    """`helm upgrade --reuse-values` replaces the chart's defaults with those of the last release."""
    earlier = Path(__file__).with_name("values-0.7.0.yaml")
    sh(f"cp -r {CHART} case/chart; cp {earlier} case/chart/values.yaml")
    expect("the values of 0.7.0 give the same pod", pod(SOURCE, Path("case/chart")) == pod(SOURCE))
    for values in (f"{SOURCE} --set nodes={{worker-1}}", "--set 'manifests=kind: Cluster'"):
        is_same = sh(template(values, Path("case/chart"))) == sh(template(values))
        expect(f"and the same objects with {values}", is_same)
    expect("and no PodMonitor", "PodMonitor" not in sh(template(SOURCE, Path("case/chart"))))


def manifests(arguments: str) -> str:
    """The manifests for these values, which must be valid."""
    text = objects(template(f"{arguments} --no-hooks"))["ConfigMap"]["data"]["manifests.yaml"]
    Path("case/rendered").mkdir(exist_ok=True)
    Path("case/rendered/manifests.yaml").write_text(text)
    sh("rendezvip validate case/rendered")
    return str(text)


def without_node_list() -> None:
    plain = "--set 'addresses={10.99.0.100-10.99.0.119}'"
    declared = f"{plain} --set 'declaredNodes[0].name=a,declaredNodes[0].address=10.99.0.11'"
    defaults = ("nodesFrom", "placement: rendezvous", "partition: available")
    text = manifests(plain)
    expect("addresses alone give a roster", all(it in text for it in defaults), text)
    text = manifests(declared)
    expect("declared nodes get none of its defaults", not any(it in text for it in defaults), text)
    text = manifests(f"{plain} --set partition=strict,seatSelector.edge=,nodeSelector.rack=r1")
    expect("values replace them", all(it in text for it in ("strict", 'edge: ""', "rack: r1")), text)

    passive = "--set config.kubernetes.allocate=false"
    for values, has_access in (
        (f"{plain} {passive}", True),
        (declared, False),
        (SOURCE, True),
        (f"{SOURCE} {passive}", False),
        (f"{SOURCE} {passive},rosterAccess=true", True),
    ):
        is_granted = "rendezvip-nodes" in sh(template(values))
        expect(f"access to the roster is {has_access} with {values}", is_granted == has_access)
    for values, reason in (
        (f"{plain} {SOURCE}", "exactly one source"),
        (f"{plain} --set nodes={{a}}", "needs declared nodes"),
        (f"{declared} --set seatSelector.a=b", "has no effect"),
        (f"{SOURCE} --set partition=strict", "applies only"),
        (f"{SOURCE} --set 'config.checks.proxy.exec={{/usr/bin/killall,0,haproxy}}'", "in quotes"),
    ):
        expect(f"Helm fails with `{reason}`", reason in attempt(template(values)).stderr)


def uninstall_beside_a_roster() -> None:
    """A daemon with the environment of the chart's pods writes the roster."""
    env = pod(SOURCE)["spec"]["containers"][0]["env"]
    variables = " ".join(f"{it['name']}={it['value']}" for it in env if "value" in it)
    api.patch("/api/v1/nodes/worker-2", metadata={"labels": {"role": "ingress"}})
    roster.declare(nodes.PATIENT, {"role": "ingress"})
    nodes.declare_pool("web", roster.AVAILABLE)
    roster.configure_with_directory()
    nodes.start_daemon(2, f"env {variables}")
    roster.await_seats([2])
    kill("rendezvip-2")

    plain = "--set 'addresses={10.99.0.130}'"
    declared = f"{plain} --set 'declaredNodes[0].name=a,declaredNodes[0].address=10.99.0.11'"
    for values in (declared, plain, SOURCE):
        expect(f"another release leaves the roster with {values}", roster_outlasts("other", values))
    expect("its own release deletes it", not roster_outlasts("rendezvip", SOURCE))


def roster_outlasts(release: str, values: str) -> bool:
    step = "--set uninstall=true,checks.enabled=false"
    sh(f"helm upgrade --install {release} {CHART} -n kube-system {values} {step}")
    sh(f"helm uninstall {release} -n kube-system")
    return "rendezvip-nodes" in sh("kubectl -n kube-system get configmaps")


def examples() -> None:
    sh("flux install --export --components source-controller,helm-controller >case/flux.yaml")
    # No controller runs, so this adds only the schemas.
    sh("kubectl apply --server-side -f case/flux.yaml")
    check = f"kubectl create --dry-run=server -f {EXAMPLES}/flux.yaml"
    until("the example fits the schemas of Flux", lambda: sh(check))
    release = objects(f"cat {EXAMPLES}/flux.yaml")["HelmRelease"]["spec"]
    application = objects(f"cat {EXAMPLES}/argocd.yaml")["Application"]["spec"]
    for values in (release["values"], application["source"]["helm"]["valuesObject"]):
        Path("case/values.json").write_text(json.dumps(values))
        expect("the chart accepts an example's values", pod("-f case/values.json")["spec"]["containers"])


def init_below_flux() -> None:
    init = "rendezvip init --from-kubernetes --vips 10.99.0.100"
    sh(f"""
        cd case
        mkdir fleet used
        cp {EXAMPLES}/flux.yaml fleet
        cp {EXAMPLES}/flux.yaml used
        {init} fleet/vips
        {init} used
        rendezvip validate fleet/vips
        flux create kustomization fleet --source fleet --path fleet --export >fleet.yaml
    """)
    build = "flux build kustomization fleet --path case/fleet --kustomization-file case/fleet.yaml --dry-run"
    expect("Flux skips the files of `init`", set(objects(build)) == {"OCIRepository", "HelmRelease"})
    expect("the bundle has only manifests", "Kustomization" not in sh("rendezvip init --bundle case/fleet/vips"))
    expect("`init` hides no objects of the user", not Path("case/used/kustomization.yaml").exists())


def liveness() -> None:
    probe = pod(SOURCE)["spec"]["containers"][0]["livenessProbe"]["httpGet"]
    request = "ip netns exec worker-1 curl -fsS 'http://{host}:{port}{path}'".format(**probe)
    nodes.create_repository()
    nodes.configure()
    nodes.start_daemon(1)
    until("a node without manifests and quorum is alive", lambda: sh(request))

    threads = Path(f"/proc/{running['rendezvip-1'].pid}/task").iterdir()
    thread = next(int(it.name) for it in threads if (it / "comm").read_text() == "event_loop\n")
    # A signal would stop all threads of the daemon.
    ptrace(PTRACE_SEIZE, thread)
    ptrace(PTRACE_INTERRUPT, thread)
    try:
        until("the probe fails while the event loop hangs", lambda: "503" in attempt(request).stderr)
    finally:
        ptrace(PTRACE_DETACH, thread)
    until("the probe passes again", lambda: sh(request))


def ptrace(request: int, thread: int) -> None:
    if ctypes.CDLL(None, use_errno=True).ptrace(request, thread, None, None) != 0:
        raise OSError(ctypes.get_errno(), "ptrace failed")
