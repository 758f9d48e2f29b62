"""Services in the namespace `shop`. The bed writes their EndpointSlices itself."""

import time
from collections.abc import Sequence
from typing import Self

from . import api, client
from .processes import expect, until

SHOP = "/api/v1/namespaces/shop"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
POD_ADDRESSES = {"IPv4": "10.244.{}.2", "IPv6": "fd44:0:0:{}::2"}
# Longer than the last allocator waits for its turn.
QUIET_SECONDS = 12


def ports(number: int) -> list[dict[str, object]]:
    return [{"name": name, "port": number, "protocol": name.upper()} for name in ("tcp", "udp")]


def wish(addresses: Sequence[str]) -> dict[str, str]:
    """The annotation that requests addresses."""
    return {"metallb.io/loadBalancerIPs": ",".join(addresses)}


class Service:
    """A Service of type LoadBalancer, by default with TCP and UDP port 80 in both families."""

    def __init__(self, name: str, families: Sequence[str] = ("IPv4", "IPv6")) -> None:
        self.name = name
        self.families = families
        self.path = f"{SHOP}/services/{name}"
        self.pod_ports = ports(80)

    def create(
        self,
        pods: Sequence[int],
        policy: str = "Cluster",
        annotations: dict[str, str] | None = None,
        labels: dict[str, str] | None = None,
        **spec: object,
    ) -> Self:
        defaults = {
            "type": "LoadBalancer",
            "externalTrafficPolicy": policy,
            "ipFamilies": self.families,
            "ipFamilyPolicy": "RequireDualStack" if len(self.families) == 2 else "SingleStack",
            "allocateLoadBalancerNodePorts": False,
            "ports": ports(80),
        }
        metadata = {"annotations": annotations or {}, "labels": labels or {}}
        api.apply(self.path, "Service", metadata, spec=defaults | spec)
        self.set_pods(pods)
        return self

    def set_labels(self, **labels: str | None) -> None:
        api.patch(self.path, metadata={"labels": labels})

    def set_pods(self, ready: Sequence[int], terminating: Sequence[int] = (), starting: Sequence[int] = ()) -> None:
        for family in self.families:
            endpoints = []
            for pod in (*ready, *terminating, *starting):
                state = {"ready": pod in ready, "serving": pod not in starting, "terminating": pod in terminating}
                endpoints.append({
                    "addresses": [POD_ADDRESSES[family].format(pod)],
                    "nodeName": f"worker-{pod}",
                    "conditions": state,
                })
            api.apply(
                f"{SLICES}/{self.name}-{family.lower()}",
                "EndpointSlice",
                {"labels": {"kubernetes.io/service-name": self.name}},
                addressType=family,
                ports=self.pod_ports,
                endpoints=endpoints,
            )

    def addresses(self) -> list[str]:
        status = api.get(self.path)["status"]["loadBalancer"]
        return [entry["ip"] for entry in status.get("ingress", [])]

    def set_addresses(self, addresses: Sequence[str]) -> None:
        """Writes the status, as another allocator does."""
        ingress = [{"ip": address} for address in addresses]
        api.patch(f"{self.path}/status", status={"loadBalancer": {"ingress": ingress}})

    def allocated(self) -> list[str]:
        """Waits for the Service's addresses, and returns them."""
        until(f"{self.name} has its addresses", lambda: len(self.addresses()) == len(self.families))
        return self.addresses()

    def served(self) -> list[str]:
        """Waits until a client reaches the Service, and returns its addresses."""
        addresses = self.allocated()
        until(f"{self.name} is served at {addresses}", lambda: client.is_served(addresses))
        return addresses

    def events(self) -> dict[str, str]:
        """The message of each reason."""
        events = api.get(f"{SHOP}/events?fieldSelector=involvedObject.name={self.name}")
        return {event["reason"]: event["message"] for event in events["items"]}

    def warnings(self) -> list[str]:
        selector = f"involvedObject.name={self.name},type=Warning"
        events = api.get(f"{SHOP}/events?fieldSelector={selector}")
        return [event["message"] for event in events["items"]]

    def warning(self, words: str) -> str:
        """Waits for a warning with these words, and returns it."""
        until(f"{self.name} has a warning with `{words}`", lambda: words in str(self.warnings()))
        message = next(message for message in self.warnings() if words in message)
        print(f"    {message}")
        return message


def all_addresses() -> dict[str, list[str]]:
    """The addresses of each Service that has any."""
    found = {}
    for service in api.get(f"{SHOP}/services")["items"]:
        if ingress := service["status"]["loadBalancer"].get("ingress"):
            found[service["metadata"]["name"]] = [entry["ip"] for entry in ingress]
    return found


def expect_unchanged(what: str, addresses: dict[str, list[str]]) -> None:
    """Checks that the Services keep these addresses until each allocator has had its turn."""
    end = time.monotonic() + QUIET_SECONDS
    while (found := all_addresses()) == addresses and time.monotonic() < end:
        time.sleep(0.1)
    expect(what, found == addresses, found)


def delete_all() -> None:
    for path in (f"{SHOP}/services", SLICES, f"{SHOP}/events"):
        # The API server gives up on a request after a minute, which may be too short for thousands of objects.
        while api.request("DELETE", f"{path}?limit=200")["items"]:
            pass
