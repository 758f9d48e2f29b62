"""A Gitea server with its own ssh server and SQLite, and a client for its API."""

import json
import os
import secrets
import subprocess
import urllib.error
import urllib.request

from load import LIMIT, until

ADDRESS = "172.20.0.1"
URL = f"http://{ADDRESS}:3000"

SETTINGS = """
WORK_PATH = {home}
; The server is reachable only inside the test's namespaces.
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
DOMAIN = {address}
ROOT_URL = {url}/
OFFLINE_MODE = true
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_SERVER_HOST_KEYS = {home}/host_key
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = {limit}000
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[webhook]
ALLOWED_HOST_LIST = private
DELIVER_TIMEOUT = {limit}
[queue]
TYPE = channel
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
; A story starts the scheduled job itself, so that the time of day changes nothing.
[cron.start_schedule_tasks]
ENABLED = false
[log]
LEVEL = Error
logger.router.MODE =
"""


class Refused(Exception):
    """An HTTP error of the server."""

    def __init__(self, request, error):
        super().__init__(f"{request.method} {request.full_url}: {error.code} {error.read().decode(errors='replace')[:500]}")


def call(method, path, headers, body=None):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(URL + path, data, {"Content-Type": "application/json", **headers}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=LIMIT) as reply:
            return json.loads(reply.read() or "null")
    except urllib.error.HTTPError as error:
        raise Refused(request, error) from None


def retry(request, excuse):
    """Repeats a call of the API while its error contains `excuse`."""
    errors = []

    def attempt():
        try:
            return [request()]
        except Refused as error:
            if excuse not in str(error):
                raise
            errors.append(error)
            return None
    return until(attempt, lambda: errors[-1])[0]


def ssh_key(path):
    """Creates a key pair and returns the public key."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", path], check=True)
    return path.with_suffix(".pub").read_text().strip()


class User:
    """An account with an access token."""

    def __init__(self, server, name):
        self.name, self.password = name, secrets.token_hex(16)
        created = server.command("admin", "user", "create", "--username", name, "--password", self.password, "--email", f"{name}@example.org",
                                 "--must-change-password=false", "--access-token")
        self.token = next(line.split()[-1] for line in created.splitlines() if line.startswith("Access token"))

    def call(self, method, path, **body):
        return call(method, f"/api/v1{path}", {"Authorization": f"token {self.token}"}, body or None)


class Gitea:
    """The server, which starts at once."""

    def __init__(self, programs, home):
        home.mkdir()
        self.repositories = home / "data/gitea-repositories"
        self.known_hosts = home / "known_hosts"
        self.known_hosts.write_text(f"{ADDRESS} {ssh_key(home / 'host_key')}\n")
        (home / "app.ini").write_text(SETTINGS.format(home=home, address=ADDRESS, url=URL, limit=LIMIT))
        self.binary = [programs / "gitea", "--config", home / "app.ini"]
        # Gitea starts its binary again for each ssh connection and each hook. Without garbage collection, that takes 40% less time.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "USER": "root", "GOGC": "off", "GOMEMLIMIT": "512MiB"}
        subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)
        self.log = home / "gitea.log"
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen([*self.binary, "web"], env=self.environment, stdout=log, stderr=log)
        until(self.is_up, "Gitea starts")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_up(self):
        assert self.process.poll() is None, self.log.read_text()
        try:
            return call("GET", "/api/v1/version", {})
        except OSError:
            return False

    def command(self, *arguments):
        done = subprocess.run([*self.binary, *arguments], env=self.environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout
