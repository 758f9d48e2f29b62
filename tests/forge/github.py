"""Runs the workflow that `init` writes for GitHub in `act`, with a bare repository and a mock of the API on loopback."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from runner import CHECKOUT, LABEL
from stories import says
from team import Team, pool
from workstation import Workstation, next_steps

REPOSITORY = "net/vips"
TOKEN = "token-of-the-job"


class Api(HTTPServer):
    """The routes of GitHub's REST API that the jobs use."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.pulls: dict[int, dict[str, Any]] = {}
        self.comments: list[dict[str, Any]] = []
        self.statuses: dict[str, dict[str, Any]] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def answer(self, method: str, route: list[str], body: Any) -> Any:
        """Returns None for an unknown route."""
        match method, *route:
            case "GET", "pulls":
                return [it for it in self.pulls.values() if it["state"] == "open"]
            case "GET", "pulls", number:
                return self.pulls[int(number)]
            case "GET", "commits", commit, "pulls":
                return [it for it in self.pulls.values() if it["head"]["sha"] == commit]
            case "GET", "commits", commit, "status":
                return {"statuses": [{"id": name, **it} for name, it in self.statuses.get(commit, {}).items()]}
            case "GET", "issues", number, "comments":
                return [it for it in self.comments if it["pull"] == int(number)]
            case "POST", "issues", number, "comments":
                self.comments.append({"id": len(self.comments), "pull": int(number), "user": {"login": "github-actions[bot]"}, **body})
            case "PATCH", "issues", "comments", number:
                self.comments[int(number)].update(body)
            case "POST", "statuses", commit:
                self.statuses.setdefault(commit, {})[body["context"]] = body
            case _:
                return None
        return {}

    def text(self, number: int) -> str:
        return "".join(it["body"] for it in self.comments if it["pull"] == number)


class Handler(BaseHTTPRequestHandler):
    server: Api

    def reply(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        route = self.path.split("?")[0].removeprefix(f"/repos/{REPOSITORY}/").split("/")
        if self.headers["Authorization"] != f"token {TOKEN}":
            self.send_error(401)
        elif self.headers["X-GitHub-Api-Version"] != "2022-11-28":
            self.send_error(400)
        elif (answer := self.server.answer(self.command, route, body)) is None:
            self.send_error(404)
        else:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

    do_GET = do_POST = do_PATCH = reply

    def log_message(self, *_: Any) -> None:
        """The jobs' output names each request that fails."""


class Repository:
    """A repository that `init` has created, and whose nodes have not started."""

    def __init__(self, team: Team) -> None:
        self.team = team
        self.api = Api()
        self.shell = Workstation(team.forge.rendezvip, team.home)
        printed = self.shell.type(f"git init --quiet --bare {REPOSITORY}; rendezvip init clone --forge github --url $PWD/{REPOSITORY} "
                                  "--nodes a=10.99.0.10,b=10.99.0.11,c=10.99.0.12 --vips 10.99.0.100")
        self.shell.type(next_steps(printed).split("ansible-playbook")[0])
        self.shell.type("sed 's/WAIT: 2m/WAIT: 1ms/' clone/.github/workflows/rendezvip.yaml >workflow.yaml")

    def propose(self, number: int, name: str) -> dict[str, Any]:
        """Opens a pull request that adds a pool, always with the same address."""
        self.team.git("checkout", "--quiet", "--detach", "origin/main")
        commit = self.team.commit(f"Add {name}", {f"pools/{name}.yaml": pool(name, "10.99.0.120")})
        self.team.git("push", "--quiet", "origin", f"HEAD:refs/pull/{number}/head")
        head = {"sha": commit, "ref": name, "repo": {"full_name": REPOSITORY}}
        self.api.pulls[number] = {"id": number, "number": number, "state": "open", "base": {"ref": "main"}, "head": head}
        return self.api.pulls[number]

    def run(self, name: str, event: dict[str, Any], ref: str, commit: str, succeeds: bool = True) -> str:
        """Runs the workflow for an event, on a runner without the workstation's binary. Returns its log."""
        (self.team.home / "event.json").write_text(json.dumps(event))
        variables = {
            "GITHUB_SERVER_URL": f"file://{self.team.home}", "GITHUB_API_URL": f"http://127.0.0.1:{self.api.server_port}",
            "GITHUB_REPOSITORY": REPOSITORY, "GITHUB_REF": ref, "SHA_REF": commit,
        }
        command = (f"PATH=${{PATH#*:}} ACT_DISABLE_VERSION_CHECK=1 {self.team.forge.runner.act} {name} --workflows=workflow.yaml "
                   f"--eventpath=event.json --platform={LABEL}=-self-hosted --container-daemon-socket=- --no-cache-server "
                   f"--no-skip-checkout --local-repository=file://{self.team.home}/actions/checkout@v5={CHECKOUT} "
                   f"--secret=GITHUB_TOKEN={TOKEN}")
        return self.shell.type(command + "".join(f" --env={key}={value}" for key, value in variables.items()), succeeds)


def github_workflow(team: Team) -> None:
    """Two pull requests add one address. After the merge of the first, neither a review nor the merge queue passes the second."""
    repository = Repository(team)
    api = repository.api
    first = repository.propose(1, "dns")
    merged = first["head"]["sha"]
    second = repository.propose(2, "ntp")["head"]["sha"]
    says(repository.run("pull_request", {"pull_request": first}, "refs/pull/1/merge", merged), "fetched the binary")
    says(api.text(1), "1 VIP is added")

    team.git("push", "--quiet", "origin", f"{merged}:main")
    first.update(state="closed", merged_at="now", merge_commit_sha=merged)
    repository.run("push", {}, "refs/heads/main", merged)
    says(api.text(1), "<!-- rendezvip report ")
    assert api.statuses[merged]["rendezvip/report"]["state"] == "pending", api.statuses
    says(api.text(2), "RV0214")
    assert api.statuses[second]["plan"]["state"] == "failure", api.statuses

    queued = {"merge_group": {"base_ref": "refs/heads/main"}}
    says(repository.run("merge_group", queued, "refs/heads/gh-readonly-queue/main/pr-2", second, succeeds=False), "RV0214")
