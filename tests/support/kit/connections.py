"""A client's connections to a service that replies to any request."""

import socket
import time
from collections.abc import Sequence

from .background import Background
from .network import Namespace, inside


def new_socket(host: Namespace, address: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
    """A socket on the host, in the family of the address."""
    with inside(host):
        return socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)


def connect(
    host: Namespace, address: str, port: int, timeout: float, kind: int = socket.SOCK_STREAM
) -> socket.socket:
    connection = new_socket(host, address, kind)
    connection.settimeout(timeout)
    try:
        connection.connect((address, port))
    except OSError:
        connection.close()
        raise
    return connection


def exchange(connection: socket.socket) -> bytes:
    """Sends a request, and returns the reply."""
    connection.sendall(b"?")
    reply = connection.recv(1000)
    if not reply:
        raise ConnectionResetError
    return reply


class Connections(Background):
    """Open connections to port 80, each with a request in every interval. Counts those that break.

    A round of requests may wait for `patience` seconds in all, and then half a second for each.
    """

    def __init__(
        self,
        host: Namespace,
        addresses: Sequence[str],
        each: int = 10,
        interval: float = 0.2,
        patience: float = 30,
    ) -> None:
        super().__init__(interval)
        self.patience = patience
        self.open: dict[socket.socket, str] = {}
        self.lost: list[str] = []
        self.longest_wait = 0.0
        self.count = each * len(addresses)
        for address in list(addresses) * each:
            connection = connect(host, address, 80, patience)
            exchange(connection)
            self.open[connection] = address

    def step(self) -> None:
        end = time.monotonic() + self.patience
        for connection, address in list(self.open.items()):
            sent = time.monotonic()
            try:
                connection.settimeout(max(0.5, end - sent))
                exchange(connection)
                self.longest_wait = max(self.longest_wait, time.monotonic() - sent)
            except OSError as error:
                self.lost.append(f"{address}: {type(error).__name__}")
                del self.open[connection]
                connection.close()

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self.step()
        for connection in self.open:
            connection.close()

    def __str__(self) -> str:
        return (
            f"{len(self.lost)} of {self.count} open connections broke, "
            f"the longest wait for a reply {self.longest_wait * 1000:.0f} ms"
        )
