"""A team's private repository with a protected `main`, the three nodes that follow it, and its pull requests."""

import json
import os
import secrets
import subprocess
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import gitea
import node
from load import until
from runner import Runner
from workstation import Workstation

README = "# Our VIPs\n\nAsk the network team before you merge.\n"
STATUS_BRANCH = "rendezvip/status"
NODES = {"lb1": 11, "lb2": 12, "lb3": 13}
# A busy machine must not cost a node its lease.
HEARTBEAT = "failover: {heartbeat: 2s}"


@dataclass
class Forge:
    """The server, its accounts and the directories that all teams share."""

    rendezvip: Path
    server: gitea.Gitea
    runner: Runner
    owner: gitea.User
    colleague: gitea.User
    home: Path
    pictures: Path | None
    # The root file system of hosts with systemd.
    debian: Path | None
    pipeline: dict[str, str]


def pipeline_of_init(rendezvip, home):
    """The files of the pipeline that `init` writes, for the stories that have manifests of their own."""
    Workstation(rendezvip, home).type("rendezvip init vips --nodes a=10.99.0.10 --vips 10.99.0.100 --forge gitea")
    paths = [*home.glob("vips/.gitea/workflows/*"), *home.glob("vips/.rendezvip/*.*")]
    return {str(path.relative_to(home / "vips")): path.read_text() for path in paths}


def manifest(kind, name, spec):
    return f"apiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"


def pool(name, addresses, more=None):
    return manifest("VipPool", name, f"addresses: [{addresses}], activeActive: true" + (f", {more}" if more else ""))


def runs(status, commit):
    return (status["revision"] or "").endswith(commit)


def held(status):
    return {it["vip"]: it["actual"] for it in status["vips"] if it["state"] == "held"}


def down(status):
    return {it["node"]: it["state"] for it in status["members"] if it["state"] != "alive"}


class Team:
    """A repository with three nodes and two pools in 172.20.NET.0/24. The next network is free for its story."""

    def __init__(self, forge, name, net):
        self.forge, self.net, self.name = forge, net, f"{forge.owner.name}/{name}"
        self.home, self.nodes, self.pulls = forge.home / name, [], []
        self.clone, self.ssh_url = self.home / "clone", f"ssh://git@{gitea.ADDRESS}/{self.name}.git"
        self.status_repository = self.name
        self.files = {
            "cluster.yaml": manifest("Cluster", "prod", HEARTBEAT),
            **{f"nodes/{name}.yaml": manifest("Node", name, f"address: {self.ip(host)}") for name, host in NODES.items()},
            "pools/web.yaml": pool("web", f"{self.ip(50)}-{self.ip(53)}"),
            "pools/mail.yaml": pool("mail", self.ip(110)),
        }

    def use_compact_layout(self):
        self.files["cluster.yaml"] = manifest("Cluster", "prod", HEARTBEAT)

    def create(self, files=None):
        """Creates the repository, starts the three nodes, and returns the commit once they report it. `files` replaces its content."""
        first = self.create_repository(files or {**self.files, "README.md": README})
        self.start(self.net, NODES)
        self.until_settled(first)
        return first

    def create_repository(self, files):
        self.clone.mkdir(parents=True)
        self.forge.owner.call("POST", "/user/repos", name=self.home.name, private=True, default_branch="main")
        self.git("init", "--quiet", "--initial-branch=main")
        self.git("remote", "add", "origin", self.url(self.forge.owner))
        first = self.commit("Create the cluster [skip ci]", {**files, **self.forge.pipeline})
        self.git("push", "--quiet", "origin", "main")
        self.call("POST", "/branch_protections", rule_name="main", enable_push=False)
        self.call("POST", "/keys", title="nodes", key=gitea.ssh_key(self.home / "deploy_key"), read_only=False)
        self.secret("gossip.key", subprocess.run([self.forge.rendezvip, "keygen"], capture_output=True, text=True, check=True).stdout)
        self.secret("webhook.secret", secrets.token_hex(16))
        return first

    def lost_a_lease_during(self, stalls):
        """Whether a lease expired during or just after a stall of the machine. With `HEARTBEAT`, a lease survives a second."""
        lines = [line for it in self.nodes for line in it.log.read_text().splitlines() if "the lease expired" in line]
        times = [datetime.fromisoformat(line.split()[0]).timestamp() for line in lines]
        return any(begin + 1 <= at <= end + 1 for at in times for begin, end in stalls if end - begin > 1)

    def stop(self):
        for it in self.nodes:
            it.lose_power()

    def start(self, net, nodes, more=None):
        """Starts the nodes of a site. The first one gets the webhook; polling only makes up for a fetch that timed out."""
        node.segment(net)
        git = {"url": self.ssh_url, "poll": "2m", "sshKeyFile": self.home / "deploy_key", "knownHostsFile": self.forge.server.known_hosts,
               "webhook": {"bind": "0.0.0.0:9748", "secretFile": self.home / "webhook.secret"}}
        started = [node.Node(self.forge.rendezvip, name, net, host, self.home / name, git, self.home / "gossip.key", more or {})
                   for name, host in nodes.items()]
        self.nodes += started
        until(started[0].status, "the first node starts")
        hook = {"url": f"http://{started[0].address}:9748/", "content_type": "json", "secret": (self.home / "webhook.secret").read_text()}
        self.call("POST", "/hooks", type="gitea", active=True, events=["push"], branch_filter="main", config=hook)

    def ip(self, host, net=0):
        return f"172.20.{self.net + net}.{host}"

    def url(self, user):
        return gitea.URL.replace("//", f"//{user.name}:{user.token}@") + f"/{user.name}/{self.home.name}.git"

    def secret(self, name, text):
        (self.home / name).touch(0o600)
        (self.home / name).write_text(text)

    def call(self, method, path, **body):
        return self.forge.owner.call(method, f"/repos/{self.name}{path}", **body)

    def git(self, *arguments, check=True):
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.home)}
        command = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@example.org", *arguments]
        done = subprocess.run(command, cwd=self.clone, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0 or not check, f"git {arguments[0]}: {done.stderr}"
        return done.stdout.strip() if check else done

    def commit(self, subject, files):
        """Commits files; None removes one. Returns the commit."""
        for name, text in files.items():
            path = self.clone / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink() if text is None else path.write_text(text)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", subject)
        return self.git("rev-parse", "HEAD")

    def ask(self, *arguments):
        """Runs a command of rendezvip in the clone, and returns its JSON, or None if it prints nothing."""
        command = [self.forge.rendezvip, *arguments, "--format=json"]
        done = subprocess.run(command, cwd=self.clone, env={"PATH": os.environ["PATH"]}, capture_output=True, text=True, check=False)
        return json.loads(done.stdout or "null")

    def until_reported(self, what, holds, cluster="prod"):
        """Waits until a condition holds for a cluster's status on the status branch."""
        # A look at the server's file costs much less than a fetch.
        ref, seen, status = self.forge.server.repositories / f"{self.status_repository}.git/refs/heads/{STATUS_BRANCH}", None, None

        def is_reported():
            nonlocal seen, status
            if (tip := ref.exists() and ref.read_text()) and tip != seen:
                status = self.ask("status", "--repo=.", "--fetch", f"--cluster={cluster}")
                seen = status and tip
            return status and holds(status)
        until(is_reported, lambda: f"{what}: {status}")

    def until_settled(self, commit, cluster="prod"):
        """Waits until the status branch says that a commit runs, with all nodes and with each VIP on its final owner."""
        planned = {it["vip"]: it["owner"] for it in self.ask("plan", ".", f"--revision={commit}", f"--cluster={cluster}")["vips"]}
        self.until_reported(f"{cluster} settles on {commit}",
                            lambda status: runs(status, commit) and held(status) == planned and not down(status), cluster)

    def owners(self):
        """The node that has each VIP on its interface."""
        return {vip: it.name for it in self.nodes if it.daemon.returncode is None for vip in it.vips()}

    def jobs(self, event):
        return [it for it in self.forge.runner.jobs if (it.repository, it.event) == (self.name, event)]

    def run_scheduled_job(self):
        before = len(self.jobs("workflow_dispatch"))
        self.call("POST", "/actions/workflows/rendezvip.yaml/dispatches", ref="main")
        job, = until(lambda: self.jobs("workflow_dispatch")[before:], "the scheduled job ends")
        assert job.passed, job.log

    def propose(self, title, files, start="origin/main", author=None):
        """Opens a pull request. An `author` opens it from a fork."""
        branch = f"change-{len(self.pulls) + 1}"
        self.git("checkout", "--quiet", "-B", branch, start)
        pull = PullRequest(self, title, branch, author or self.forge.owner)
        self.pulls.append(pull)
        pull.push(title, files)
        pull.open()
        return pull

    def adopt(self, title, branch):
        """Opens a pull request for a branch that is on the server."""
        pull = PullRequest(self, title, branch, self.forge.owner)
        pull.base = self.git("rev-parse", "origin/main")
        pull.head = self.git("rev-parse", f"origin/{branch}")
        self.pulls.append(pull)
        pull.open()
        return pull


class PullRequest:
    """A pull request, from its first push on."""

    def __init__(self, team, title, branch, author):
        self.team, self.title, self.branch, self.author = team, title, branch, author
        self.number = self.head = self.merged = None
        self.base = team.git("rev-parse", "HEAD")

    def push(self, subject, files):
        self.team.git("checkout", "--quiet", self.branch)
        self.head = self.team.commit(subject, files)
        self.team.git("push", "--quiet", self.team.url(self.author), self.branch)

    def open(self):
        head = self.branch if self.author is self.team.forge.owner else f"{self.author.name}:{self.branch}"
        pulls = f"/repos/{self.team.name}/pulls"
        # Gitea records a pushed branch in the background.
        self.number = gitea.retry(lambda: self.author.call("POST", pulls, title=self.title, head=head, base="main"), ": 404 ")["number"]

    def job(self, commit, event):
        """The job that an event started for a commit, once it has ended."""
        return next((it for it in self.team.jobs(event) if it.commit == commit), None)

    def comments(self):
        return [it["body"] for it in self.team.call("GET", f"/issues/{self.number}/comments")]

    def comment(self, kind):
        """The one comment of a kind, `plan` or `report`, or an empty text."""
        found = [it for it in self.comments() if it.startswith(f"<!-- rendezvip {kind} ")]
        assert len(found) <= 1, found
        return "".join(found)

    def statuses(self, commit):
        return {it["context"]: it["status"] for it in self.team.call("GET", f"/commits/{commit}/status")["statuses"] or []}

    def plan(self, check):
        """The comment on the newest commit, whose check must end as `check`."""
        job = until(lambda: self.job(self.head, "pull_request"), f"the plan of `{self.title}` ends")
        # A busy Gitea may start a second job for the same commit.
        result = until(lambda: {self.statuses(self.head).get("rendezvip / plan (pull_request)")} & {"success", "failure"}, "the check ends")
        assert result == {check}, f"{self.title}: {result}\n{job.log}"
        return self.comment("plan")

    def report(self, state, summary):
        """The comment after the merge, once the commit's status is `state` and the comment's heading contains `summary`."""
        job = until(lambda: self.job(self.merged, "push"), f"the report of `{self.title}` ends")
        comment = None

        def is_there():
            nonlocal comment
            status, comment = self.statuses(self.merged).get("rendezvip/report"), self.comment("report")
            assert status and self.merged[:12] in comment, job.log
            if status == state and summary in comment.splitlines()[1]:
                return True
            assert status == "pending", f"expected {state} and `{summary}`, but the status is {status}:\n{comment}"
            time.sleep(10)
            self.team.run_scheduled_job()
            return False
        until(is_there, lambda: f"the report of `{self.title}` says `{summary}`:\n{comment}", pause=0)
        assert job.passed or state == "failure", job.log
        return comment

    def diff(self):
        return self.team.git("diff", f"{self.base}...{self.head}")

    def merge(self, style="merge"):
        # Gitea checks for conflicts in the background.
        gitea.retry(lambda: self.team.call("POST", f"/pulls/{self.number}/merge", Do=style), "try again later")
        self.merged = self.team.call("GET", f"/pulls/{self.number}")["merge_commit_sha"]
        self.team.git("fetch", "--quiet", "origin")
