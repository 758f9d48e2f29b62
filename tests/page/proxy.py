"""A proxy between the browser and a node, which can delay, hang or garble the replies."""

import contextlib
import http.client
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Request(BaseHTTPRequestHandler):
    """A request of the browser. A fault replies to it in place of `relay`."""

    def do_GET(self) -> None:
        with contextlib.suppress(OSError):
            (self.server.fault or Request.relay)(self)

    def fetch(self) -> tuple[int, str, bytes]:
        """The node's reply."""
        with contextlib.closing(http.client.HTTPConnection(*self.server.node, timeout=60)) as node:
            node.request("GET", self.path)
            reply = node.getresponse()
            return reply.status, reply.headers.get("Content-Type", "text/plain"), reply.read()

    def reply(self, code: int, kind: str, body: bytes, length: int | None = None) -> None:
        self.send_response(code)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(length or len(body)))
        self.end_headers()
        self.wfile.write(body)

    def relay(self) -> None:
        self.reply(*self.fetch())
        if not self.path.startswith(("/history", "/why")):
            self.server.relayed_at = time.time()

    def log_message(self, *_: object) -> None:
        pass


class Proxy(ThreadingHTTPServer):
    """Listens on the loopback interface, and starts at once."""

    def __init__(self, node: tuple[str, int]) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.node = node
        self.fault: Callable[[Request], None] | None = None
        # The time of the last intact part of a poll.
        self.relayed_at = 0.0
        threading.Thread(target=self.serve_forever, daemon=True).start()
