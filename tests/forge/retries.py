"""Lets `comment.py` write to a forge that fails or limits its rate. The HTTP is real, and the clock is simulated."""

import email.utils
import json
import os
import sys
import threading
import unittest
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from unittest import mock

sys.path.append(str(Path(__file__).resolve().parents[2] / "pipelines"))

import comment

# The forge's time at the start of a test. The runner's clock is an hour ahead.
START = 1_800_000_000


class Clock:
    """Replaces the module `time`."""

    def __init__(self) -> None:
        self.seconds = 0.0

    def monotonic(self) -> float:
        return self.seconds

    def time(self) -> float:
        return START + 3600 + self.seconds

    def sleep(self, seconds: float) -> None:
        self.seconds += seconds


@dataclass
class Fault:
    """The reply to the next call with this method. The code 0 closes the connection without a reply."""

    method: str
    code: int
    headers: dict[str, str] = field(default_factory=dict)
    message: str = ""
    # The forge carries out the request, and only its reply is lost.
    has_effect: bool = False
    # A text that replaces the JSON.
    page: str = ""


class Api(HTTPServer):
    """The comments of one pull request, and the statuses of one commit."""

    def __init__(self, faults: list[Fault]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.faults = faults
        self.clock = Clock()
        self.calls: list[tuple[float, str]] = []
        self.comments: list[dict[str, Any]] = []
        self.statuses: list[dict[str, Any]] = []

    def answer(self, method: str, path: str, body: Any) -> Any:
        if path == "/user":
            return {"id": 5}
        entries = self.statuses if "/status" in path else self.comments
        if method == "POST":
            entries.append({"id": len(entries), "user": {"id": 5}, **body})
        return {"statuses": entries} if path.endswith("/status") else entries

    def times_of(self, method: str) -> list[float]:
        return [at for at, used in self.calls if used == method]


class Handler(BaseHTTPRequestHandler):
    server: Api

    def reply(self) -> None:
        api = self.server
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        api.calls.append((api.clock.seconds, self.command))
        is_due = api.faults and api.faults[0].method == self.command
        fault = api.faults.pop(0) if is_due else Fault(self.command, 200)
        content = {"message": fault.message}
        if fault.code == 200 or fault.has_effect:
            content = api.answer(self.command, self.path.split("?")[0], body)
        if not fault.code:
            return
        self.send_response(fault.code)
        for name, value in fault.headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write((fault.page or json.dumps(content)).encode())

    do_GET = do_POST = reply

    def date_time_string(self, _: float | None = None) -> str:
        return email.utils.formatdate(START + self.server.clock.seconds, usegmt=True)

    def log_message(self, *_: Any) -> None:
        """The script names each call that fails."""


class Retries(unittest.TestCase):
    def start(self, kind: type[comment.Forge], *faults: Fault) -> tuple[Api, comment.Forge]:
        api = self.enterContext(Api(list(faults)))
        threading.Thread(target=api.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(api.shutdown)
        url = f"http://127.0.0.1:{api.server_port}"
        variables = {"GITHUB_API_URL": url, "GITHUB_REPOSITORY": "net/vips", "GITHUB_TOKEN": "secret", "no_proxy": "*",
                     "CI_API_V4_URL": url, "CI_PROJECT_ID": "12", "GITLAB_TOKEN": "secret"}
        self.enterContext(mock.patch.dict(os.environ, variables))
        self.enterContext(mock.patch.object(comment, "time", api.clock, create=True))
        return api, kind()

    def write(self, forge: comment.Forge) -> None:
        comment.write_comment(forge, 7, "plan", ".", "1 VIP moves")

    def test_failed_writes_happen_once(self) -> None:
        for kind in (comment.Forge, comment.Gitea, comment.GitLab):
            for code, has_effect in ((502, False), (502, True), (409, False), (0, False), (0, True)):
                with self.subTest(kind=kind, code=code, has_effect=has_effect):
                    api, forge = self.start(kind, Fault("GET", code), Fault("POST", code, has_effect=has_effect))
                    self.write(forge)
                    api.faults.append(Fault("POST", code, has_effect=has_effect))
                    forge.set_status("abc", "rendezvip/report", "pending", "waits", None)
                    self.assertEqual((len(api.comments), len(api.statuses), api.faults), (1, 1, []))

    def test_rate_limits_are_waited_for(self) -> None:
        reset = str(START + 90)
        for fault, seconds in (
            (Fault("POST", 403, {"Retry-After": "30"}), 30),
            (Fault("POST", 403, {"x-ratelimit-remaining": "0", "x-ratelimit-reset": reset}), 90),
            (Fault("POST", 403, {"x-ratelimit-remaining": "7", "x-ratelimit-reset": reset}, "You have exceeded a secondary rate limit"), 60),
            (Fault("POST", 429, {"RateLimit-Remaining": "0", "RateLimit-Reset": reset}), 90),
            (Fault("POST", 429, {"Retry-After": "soon"}), 60),
            (Fault("POST", 503, {"Retry-After": email.utils.formatdate(START + 45, usegmt=True)}), 45),
        ):
            with self.subTest(fault):
                api, forge = self.start(comment.Forge, fault)
                self.write(forge)
                self.assertEqual(api.calls, [(0, "GET"), (0, "POST"), (seconds, "GET"), (seconds, "POST")])

    def test_last_allowed_call_delays_the_next(self) -> None:
        api, forge = self.start(comment.Forge, Fault("GET", 200, {"x-ratelimit-remaining": "0", "x-ratelimit-reset": str(START + 20)}))
        self.write(forge)
        self.assertEqual(api.times_of("POST"), [20])

    def test_github_gets_one_write_a_second(self) -> None:
        api, forge = self.start(comment.Forge)
        self.write(forge)
        forge.set_status("abc", "rendezvip/report", "pending", "waits", None)
        self.assertEqual(api.times_of("POST"), [0, 1])

    def test_missing_permission_fails_at_once(self) -> None:
        headers = {"x-ratelimit-remaining": "999", "x-ratelimit-reset": str(START + 90)}
        api, forge = self.start(comment.Forge, Fault("POST", 403, headers, "Resource not accessible by integration"))
        self.assertRaisesRegex(OSError, "403", self.write, forge)
        self.assertEqual(api.calls, [(0, "GET"), (0, "POST")])

    def test_redirect_names_the_new_url(self) -> None:
        for method, code in (("GET", 301), ("POST", 301), ("POST", 302), ("POST", 307)):
            with self.subTest(method=method, code=code):
                api, forge = self.start(comment.Forge, Fault(method, code, {"Location": "/moved/comments?state=secret"}))
                self.assertRaisesRegex(OSError, r"redirected to http://127\.0\.0\.1:\d+/moved/comments;", self.write, forge)
                self.assertEqual((api.calls[-1], api.comments), ((0, method), []))

    def test_login_page_fails_at_once(self) -> None:
        api, forge = self.start(comment.Forge, Fault("GET", 200, page="<h1>Sign in</h1>"))
        self.assertRaisesRegex(OSError, "no JSON.* login page", self.write, forge)
        self.assertEqual(api.calls, [(0, "GET")])

    def test_lasting_error_ends_the_job(self) -> None:
        api, forge = self.start(comment.Forge, *[Fault("GET", 502)] * 9)
        self.assertRaisesRegex(OSError, "502 .* run the job again", self.write, forge)
        self.assertEqual(api.times_of("GET"), [0, 2, 6, 14, 30])

    def test_long_limit_stops_all_calls(self) -> None:
        """GitHub may ban a client that continues, as the job would with the next pull request."""
        api, forge = self.start(comment.Forge, Fault("GET", 403, {"Retry-After": "3000"}))
        for _ in range(2):
            self.assertRaisesRegex(OSError, "no request for 3000 s", self.write, forge)
        self.assertEqual((len(api.calls), api.clock.seconds), (1, 0))


if __name__ == "__main__":
    unittest.main(buffer=True)
