"""A runner for Gitea Actions.

Gitea decides which jobs run, and gives each its event and its token. `act` runs the steps on this host. Gitea's own runner is built
on act, but neither Debian nor conda-forge packages it. So this file speaks its protocol: gitea.com/gitea/actions-proto-def, as JSON.
"""

import base64
import json
import os
import subprocess
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from http.client import HTTPException
from pathlib import Path

import gitea

LABEL = "ubuntu-latest"
CHECKOUT = Path(__file__).resolve().parent / "checkout"
# The parts of the `github` context that act takes from variables.
VARIABLES = {
    "GITHUB_SERVER_URL": "server_url", "GITHUB_API_URL": "api_url", "GITHUB_REPOSITORY": "repository",
    "GITHUB_REPOSITORY_OWNER": "repository_owner", "GITHUB_REF": "ref", "GITHUB_REF_NAME": "ref_name", "GITHUB_REF_TYPE": "ref_type",
    "GITHUB_BASE_REF": "base_ref", "GITHUB_HEAD_REF": "head_ref", "SHA_REF": "sha", "GITHUB_RUN_ID": "run_id",
    "GITHUB_RUN_NUMBER": "run_number",
}


@dataclass
class Job:
    """A job that has ended."""

    repository: str
    event: str
    ref: str
    commit: str
    name: str
    passed: bool
    log: str


class Runner:
    """Runs one job of each repository at a time. To save time, it has `rendezvip` in PATH, except for `without_binary`."""

    def __init__(self, server, programs, rendezvip, home):
        self.act, self.home, self.jobs = programs / "act", home, []
        (home / "bin").mkdir(parents=True)
        (home / "bin/rendezvip").symlink_to(rendezvip)
        self.without_binary = set()
        self.headers = {}
        token = server.command("actions", "generate-runner-token").split()[-1]
        me = self.call("Register", name="test", token=token, labels=[LABEL])["runner"]
        self.headers = {"x-runner-uuid": me["uuid"], "x-runner-token": me["token"]}
        threading.Thread(target=self.fetch, daemon=True).start()

    def call(self, procedure, **message):
        """Repeats the call after an error of the server, as Gitea's runner does."""
        path = f"/api/actions/runner.v1.RunnerService/{procedure}"
        return gitea.retry(lambda: gitea.call("POST", path, self.headers, message), ": 500 ")

    def fetch(self):
        queues = defaultdict(lambda: ThreadPoolExecutor(1))
        while True:
            try:
                task = self.call("FetchTask").get("task")
            except (OSError, HTTPException):
                # A story has stopped the server.
                task = None
            if task:
                queues[task["context"]["repository"]].submit(self.run, task).add_done_callback(lambda done: done.result())
            else:
                time.sleep(1)

    def is_cancelled(self, task):
        """Gitea cancels the job of a push when the next one arrives. It also gives up on a job that never asks."""
        return self.call("UpdateTask", state={"id": task["id"]})["state"].get("result") == "RESULT_CANCELLED"

    def run(self, task):
        if self.is_cancelled(task):
            return
        context, home = task["context"], self.home / task["id"]
        context["server_url"] = context["server_url"].rstrip("/")
        home.mkdir()
        (home / "workflow.yaml").write_bytes(base64.b64decode(task["workflowPayload"]))
        (home / "event.json").write_text(json.dumps(context["event"]))
        (home / ".secrets").write_text("".join(f"{name}={value}\n" for name, value in task["secrets"].items()))
        command = [self.act, context["event_name"], "--workflows=workflow.yaml", "--eventpath=event.json", f"--actor={context['actor']}",
                   f"--platform={LABEL}=-self-hosted", "--container-daemon-socket=-", "--no-cache-server", "--no-skip-checkout",
                   f"--local-repository=actions/checkout@v4={CHECKOUT}", "--env=GITEA_ACTIONS=true",
                   *(f"--env={name}={context[key]}" for name, key in VARIABLES.items())]
        environment = {"PATH": f"{self.home / 'bin'}:{os.environ['PATH']}", "HOME": str(home), "ACT_DISABLE_VERSION_CHECK": "1"}
        if context["repository"] in self.without_binary:
            environment["PATH"] = os.environ["PATH"]
        with (home / "job.log").open("w") as log:
            act = subprocess.Popen(command, cwd=home, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        while not has_ended(act):
            if self.is_cancelled(task):
                act.terminate()
                act.wait()
                return
        log, now = (home / "job.log").read_text(), datetime.now(UTC).isoformat()
        self.call("UpdateLog", taskId=task["id"], rows=[{"time": now, "content": line} for line in log.splitlines()], noMore=True)
        # A job whose `if` is false runs no step.
        result = "FAILURE" if act.returncode else "SUCCESS" if "Set up job" in log else "SKIPPED"
        self.call("UpdateTask", state={"id": task["id"], "result": f"RESULT_{result}", "stoppedAt": now})
        if result != "SKIPPED":
            self.jobs.append(Job(context["repository"], context["event_name"], context["ref"], context["sha"], context["job"], not act.returncode, log))


def has_ended(process):
    try:
        process.wait(10)
    except subprocess.TimeoutExpired:
        return False
    return True
