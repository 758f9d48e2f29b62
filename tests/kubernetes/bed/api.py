"""A real etcd and API server, and requests to them as the cluster's administrator."""

import http.client
import json
import os
import secrets
import ssl
import threading
from pathlib import Path
from typing import Any

from kit import Failure

from .processes import sh, start, until

URL = "https://10.99.0.1:6443"
# A guest inherits the token from the process that started the API server.
TOKEN = os.environ.get("BED_TOKEN") or secrets.token_hex(16)

# Each thread keeps one connection.
per_thread = threading.local()


def create() -> None:
    Path("tokens.csv").write_text(f"{TOKEN},admin,1,system:masters\n")
    certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    sh(f"""
        {certificate} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign
        {certificate} -subj /CN=api -keyout api.key -out api.crt -CA ca.crt -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:10.99.0.1,IP:10.96.0.1
        openssl genrsa -out accounts.key 2048
    """)
    write_kubeconfig("admin.kubeconfig", TOKEN, "default")
    start("etcd", """etcd --data-dir /run/etcd --listen-peer-urls http://127.0.0.1:2380
        --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379""")
    start_server()


def start_server() -> None:
    start("apiserver", f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379
        --bind-address=10.99.0.1 --advertise-address=10.99.0.1
        --tls-cert-file=api.crt --tls-private-key-file=api.key
        --kubelet-client-certificate=api.crt --kubelet-client-key=api.key
        --kubelet-preferred-address-types=InternalIP
        --token-auth-file=tokens.csv --client-ca-file=ca.crt --authorization-mode=RBAC
        --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
        --service-account-issuer={URL} --service-cluster-ip-range=10.96.0.0/16,fd96::/112""")
    until("the API server is ready", is_ready, 240)


def is_ready() -> bool:
    get("/readyz")
    get("/api/v1/namespaces/kube-system")
    return bool(get("/api/v1/namespaces/default/services/kubernetes"))


def write_kubeconfig(path: str, token: str, namespace: str) -> None:
    cluster = {"server": URL, "certificate-authority": str(Path("ca.crt").resolve())}
    context = {"cluster": "bed", "user": "bed", "namespace": namespace}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "bed",
        "clusters": [{"name": "bed", "cluster": cluster}],
        "users": [{"name": "bed", "user": {"token": token}}],
        "contexts": [{"name": "bed", "context": context}],
    }
    Path(path).touch(0o600)
    Path(path).write_text(json.dumps(config))


def request(method: str, path: str, body: object = None, encoding: str = "json") -> Any:
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{encoding}"}
    if not hasattr(per_thread, "connection"):
        context = ssl.create_default_context(cafile="ca.crt")
        per_thread.connection = http.client.HTTPSConnection(
            "10.99.0.1", 6443, timeout=120, context=context
        )
    connection = per_thread.connection
    # The server closes idle connections, so the first failure does not count.
    for is_last in (False, True):
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
            break
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            if is_last:
                raise Failure(f"{method} {path}: {error!r}") from error
    is_already_gone = method == "DELETE" and response.status == 404
    if response.status >= 400 and not is_already_gone:
        raise Failure(f"{method} {path}: {response.status} {text}")
    return json.loads(text) if text.startswith("{") else text


def get(path: str) -> Any:
    return request("GET", path)


def delete(path: str) -> None:
    request("DELETE", path)


def patch(path: str, **fields: object) -> None:
    request("PATCH", path, fields, "merge-patch+json")


def apply(path: str, kind: str, metadata: dict[str, Any] | None = None, **fields: object) -> None:
    """Creates or changes the object at this path."""
    parts = path.split("/")
    version = "v1" if parts[1] == "api" else "/".join(parts[2:4])
    metadata = {"name": parts[-1], **(metadata or {})}
    body = {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}
    request("PATCH", f"{path}?fieldManager=bed&force=true", body, "apply-patch+yaml")
