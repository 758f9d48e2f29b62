#!/usr/bin/env python3
"""Writes the plan and the result of a change to its pull request, each as one comment that is updated in place.

    rendezvip plan vips --merge-into origin/main --format markdown | comment.py vips
    comment.py vips --report --wait 2m

The first form posts its standard input to the pull request of the job. The second runs on the followed branch, in a full
clone. It posts `rendezvip report` of HEAD to the pull request that was merged, and sets the commit's status. It then
does the same for recent commits that are not green, so a scheduled job finishes what a site loads an hour later.
Further options go to `rendezvip report`.

The script finds its comment by an invisible mark and by the author. The mark contains the directory, so that one pull
request can have several comments. An unchanged comment is not written again, because forges notify people of each
change. The script needs Python 3.8 or newer and these variables, which the pipelines set:

    GitHub, Gitea, Forgejo  GITHUB_API_URL, GITHUB_REPOSITORY, GITHUB_TOKEN; for a plan, GITHUB_EVENT_PATH
    GitLab                  CI_API_V4_URL, CI_PROJECT_ID, GITLAB_TOKEN (scope `api`); for a plan, CI_MERGE_REQUEST_IID

On GitLab, a status on a protected branch needs a Maintainer's token. Put it into the protected variable
GITLAB_STATUS_TOKEN, which the jobs of merge requests do not get.

The script waits for the end of a rate limit, and retries after an error of the server, for ten minutes in all.
"""

from __future__ import annotations

import argparse
import email.utils
import functools
import http.client
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from email.message import Message
from typing import Any

# GitHub's limit is 65,536 characters. The other forges accept more.
MAX_LENGTH = 65_000
# GitHub's limit for the description of a status. GitLab's is 255.
MAX_DESCRIPTION = 140
# With 100 entries on a page, the script reads up to 10,000.
MAX_PAGES = 100
# Number of commits whose reports are finished later.
RECENT = 20
# The next version of GitHub's API has no `merge_commit_sha`.
GITHUB_API_VERSION = "2022-11-28"
# Number of attempts of one call.
ATTEMPTS = 5
# Seconds before the first retry, after an error of the server and after a rate limit that names no time. GitHub's and
# GitLab's manuals ask for that minute. Each further retry waits twice as long.
PAUSE_AFTER_ERROR = 2
PAUSE_AFTER_LIMIT = 60
# Seconds that a job spends on all retries together. GitHub's workflow ends a job after 30 minutes.
MAX_WAIT = 600
# GitLab returns 409 while another job updates a status of the same commit.
TEMPORARY_ERRORS = (409, 500, 502, 503, 504)

Json = Any


class ReportError(Exception):
    """git or `rendezvip report` gave no result, and has printed the reason."""


class UnavailableError(OSError):
    """The forge cannot serve the job in time."""


class NoApiError(OSError):
    """Something else than the forge's API has replied. A retry would get the same reply."""


class NoRedirects(urllib.request.HTTPRedirectHandler):
    """urllib would repeat a POST as a GET, which writes nothing, and would send the token to any host."""

    def redirect_request(self, request: urllib.request.Request, _reply: object, code: int, _reason: str, _headers: object, url: str) -> None:
        # The query of a login page may contain a secret.
        remedy = "if the forge has moved, correct its URL in the runner; if that is a login page, let the runner reach the API without it"
        raise NoApiError(f"{request.full_url}: {code}, redirected to {url.split('?')[0]}; {remedy}")


class Client:
    """Sends one request at a time, within the forge's rate limits.

    It follows "Best practices for using the REST API" in GitHub's manual, and "User and IP rate limits" in GitLab's.
    Gitea and Forgejo have no limits of their own, but a proxy in front of them can send `Retry-After`.
    """

    def __init__(self, write_interval: float) -> None:
        self.write_interval = write_interval
        # The earliest times for the next request and for the next write, on the monotonic clock.
        self.next_request = 0.0
        self.next_write = 0.0
        self.waited = 0.0

    def call(self, request: urllib.request.Request, is_done: Callable[[], bool] | None) -> Json:
        """Returns the reply. A request may succeed although its reply is lost, so a retry first asks `is_done`."""
        problem = ""
        for attempt in range(ATTEMPTS):
            if problem:
                print(f"{request.full_url}: {problem}; retrying in {max(0, self.next_request - time.monotonic()):.0f} s", file=sys.stderr)
                if is_done and is_done():
                    return None
            self.wait_for_turn(request)
            pause = PAUSE_AFTER_ERROR * 2**attempt
            try:
                return self.send(request)
            except urllib.error.HTTPError as error:
                problem = f"{error.code} {error.reason}"
                if is_rate_limit(error):
                    problem += " (rate limit)"
                    pause = PAUSE_AFTER_LIMIT * 2**attempt
                elif error.code not in TEMPORARY_ERRORS:
                    raise
                pause = requested_pause(error.headers) or pause
            except NoApiError:
                raise
            except (OSError, http.client.HTTPException) as error:
                problem = str(error)
            self.next_request = time.monotonic() + pause
        raise UnavailableError(f"{request.full_url}: {problem}, in {ATTEMPTS} attempts; run the job again when the forge works")

    def wait_for_turn(self, request: urllib.request.Request) -> None:
        pause = max(0, self.next_request - time.monotonic())
        if pause and self.waited + pause > MAX_WAIT:
            raise UnavailableError(f"{request.full_url}: the forge takes no request for {pause:.0f} s; run the job again after that")
        self.waited += pause
        if request.method != "GET":
            pause = max(pause, self.next_write - time.monotonic())
        time.sleep(pause)

    def send(self, request: urllib.request.Request) -> Json:
        try:
            with urllib.request.build_opener(NoRedirects).open(request, timeout=30) as reply:
                # A successful request may have been the last one within the limit.
                self.next_request = time.monotonic() + requested_pause(reply.headers)
                return json.load(reply)
        except ValueError:
            remedy = "if a proxy shows a login page there, let the runner reach the API without it"
            raise NoApiError(f"{request.full_url}: the reply is no JSON; {remedy}") from None
        finally:
            if request.method != "GET":
                self.next_write = time.monotonic() + self.write_interval


def is_rate_limit(error: urllib.error.HTTPError) -> bool:
    """GitHub returns 403 for a missing permission and for a rate limit. Sometimes only the message tells which."""
    if error.code != 403:
        return error.code == 429
    return requested_pause(error.headers) > 0 or b"rate limit" in error.read().lower()


def requested_pause(headers: Message) -> float:
    """Returns the seconds for which the forge wants no request: at least 1, or 0 if the headers name no time."""
    # The runner's clock may differ from the forge's.
    now = http_time(headers.get("Date", "")) or time.time()
    ends = []
    retry_after = headers.get("Retry-After", "").strip()
    if retry_after.isdecimal():
        ends.append(now + float(retry_after))
    elif end := http_time(retry_after):
        ends.append(end)
    # GitHub has the first names, and GitLab the second.
    for prefix in ("X-RateLimit", "RateLimit"):
        reset = headers.get(f"{prefix}-Reset", "")
        if headers.get(f"{prefix}-Remaining") == "0" and reset.isdecimal():
            ends.append(float(reset))
    return max(1, max(ends) - now) if ends else 0


def http_time(text: str) -> float | None:
    try:
        return email.utils.parsedate_to_datetime(text).timestamp()
    except (TypeError, ValueError):
        return None


class Forge:
    """The calls that differ between forges. This class has those of GitHub."""

    # The names of the states of `rendezvip report`.
    states = {"pending": "pending", "green": "success", "red": "failure"}  # noqa: RUF012
    change_method = "PATCH"
    request_ref = "refs/pull/{}/head"
    status_remedy = "give the job the permission `statuses: write`"
    # The job still writes its comments after a refused status, and fails at its end.
    was_status_refused = False
    # GitHub asks for a second between two writes.
    write_interval = 1

    def __init__(self) -> None:
        self.api = os.environ["GITHUB_API_URL"].rstrip("/")
        self.project = f"{self.api}/repos/{os.environ['GITHUB_REPOSITORY']}"
        self.headers = {"Authorization": "token " + os.environ["GITHUB_TOKEN"], "Accept": "application/json"}
        self.headers["X-GitHub-Api-Version"] = GITHUB_API_VERSION
        self.status_headers = self.headers

    @functools.cached_property
    def client(self) -> Client:
        return Client(self.write_interval)

    def call(self, method: str, url: str, body: Json = None, headers: dict[str, str] | None = None,
             is_done: Callable[[], bool] | None = None) -> Json:
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", "User-Agent": "rendezvip-comment", **(headers or self.headers)}
        return self.client.call(urllib.request.Request(url, data=data, headers=headers, method=method), is_done)

    @functools.cached_property
    def account(self) -> int | None:
        """The id of the token's account, or None for a job's own token, which has no access to it."""
        try:
            return int(self.call("GET", f"{self.api}/user")["id"])
        except urllib.error.HTTPError:
            return None

    def pages(self, url: str, key: str | None = None, query: str = "") -> Iterator[Json]:
        """Yields the entries of all pages. `key` names the list in an answer that is an object."""
        seen: set[int] = set()
        for page in range(1, MAX_PAGES + 1):
            answer = self.call("GET", f"{url}?{query}per_page=100&limit=100&page={page}")
            # A forge without pages returns the same entries again.
            found = [one for one in (answer.get(key) if key else answer) or [] if one["id"] not in seen]
            if not found:
                return
            seen.update(one["id"] for one in found)
            yield from found

    def own_request(self) -> int:
        """Returns the number of the pull request for which the job runs."""
        return int(event()["pull_request"]["number"])

    def expects_read_only_token(self) -> bool:
        """The jobs of forks and of Dependabot cannot write."""
        head = event()["pull_request"].get("head", {}).get("repo") or {}
        is_fork = head.get("full_name") != os.environ["GITHUB_REPOSITORY"]
        return is_fork or os.environ.get("GITHUB_ACTOR") == "dependabot[bot]"

    def open_requests(self, branch: str) -> list[int]:
        requests = self.pages(f"{self.project}/pulls", query="state=open&")
        return [it["number"] for it in requests if it["base"]["ref"] == branch]

    def request(self, number: int) -> Json:
        return self.call("GET", f"{self.project}/pulls/{number}")

    def is_open_at(self, request: Json, commit: str) -> bool:
        return bool(request["state"] == "open" and request["head"]["sha"] == commit)

    def plan_check(self) -> str:
        """Returns the name of the plan's check. A rule that requires the job also requires a status with the job's name."""
        return "plan"

    def set_plan_status(self, request: Json, colour: str, description: str, old: Json) -> None:
        self.set_status(request["head"]["sha"], self.plan_check(), self.states[colour], description, old)

    def merged_request(self, commit: str) -> int | None:
        """Returns the number of the pull request whose merge ended with this commit."""
        requests = self.pages(f"{self.project}/commits/{commit}/pulls")
        return next((it["number"] for it in requests if it.get("merged_at") and it["merge_commit_sha"] == commit), None)

    def comments(self, request: int) -> str:
        return f"{self.project}/issues/{request}/comments"

    def comment(self, request: int, number: int) -> str:
        return f"{self.project}/issues/comments/{number}"

    def status(self, commit: str, name: str) -> Json:
        """Returns the latest status with this name, or None."""
        statuses = self.pages(f"{self.project}/commits/{commit}/status", "statuses")
        return next((it for it in statuses if it["context"] == name), None)

    def set_status(self, commit: str, name: str, state: str, description: str, old: Json) -> None:
        if (state_of(old), old and old.get("description")) != (state, description):
            body = {"context": name, "state": state, "description": description}
            self.post_status(commit, body)

    def post_status(self, commit: str, body: Json) -> None:
        def is_set() -> bool:
            status = self.status(commit, body.get("context") or body["name"])
            return state_of(status) == body["state"] and status.get("description") == body["description"]

        try:
            self.call("POST", f"{self.project}/statuses/{commit}", body, self.status_headers, is_set)
        except urllib.error.HTTPError as error:
            if error.code != 403:
                raise
            print(f"the token has no permission to set the status of {commit[:12]}; {self.status_remedy}", file=sys.stderr)
            self.was_status_refused = True


class Gitea(Forge):
    """Gitea and Forgejo."""

    status_remedy = "give the job the permission `contents: write`"
    write_interval = 0

    def plan_check(self) -> str:
        return f"{os.environ.get('GITHUB_WORKFLOW', 'rendezvip')} / plan (pull_request)"

    def merged_request(self, commit: str) -> int | None:
        try:
            return int(self.call("GET", f"{self.project}/commits/{commit}/pull")["number"])
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise


class GitLab(Forge):
    states = {"pending": "pending", "green": "success", "red": "failed"}  # noqa: RUF012
    change_method = "PUT"
    request_ref = "refs/merge-requests/{}/head"
    status_remedy = "put a Maintainer's token into the protected variable GITLAB_STATUS_TOKEN"
    write_interval = 0

    def __init__(self) -> None:
        self.api = os.environ["CI_API_V4_URL"]
        # The pipeline of a fork runs in another project than its merge request.
        project = os.environ.get("CI_MERGE_REQUEST_PROJECT_ID") or os.environ["CI_PROJECT_ID"]
        self.project = f"{self.api}/projects/{project}"
        self.headers = {"PRIVATE-TOKEN": os.environ["GITLAB_TOKEN"]}
        self.status_headers = {"PRIVATE-TOKEN": os.environ.get("GITLAB_STATUS_TOKEN") or os.environ["GITLAB_TOKEN"]}

    def own_request(self) -> int:
        return int(os.environ["CI_MERGE_REQUEST_IID"])

    def expects_read_only_token(self) -> bool:
        return os.environ["CI_PROJECT_ID"] != os.environ.get("CI_MERGE_REQUEST_PROJECT_ID")

    def open_requests(self, branch: str) -> list[int]:
        requests = self.pages(f"{self.project}/merge_requests", query="state=opened&")
        return [it["iid"] for it in requests if it["target_branch"] == branch]

    def request(self, number: int) -> Json:
        return self.call("GET", f"{self.project}/merge_requests/{number}")

    def is_open_at(self, request: Json, commit: str) -> bool:
        return bool(request["state"] == "opened" and request["sha"] == commit)

    def plan_check(self) -> str:
        return "rendezvip/plan"

    def set_plan_status(self, request: Json, colour: str, description: str, old: Json) -> None:
        """Adds the status to the request's pipeline. That of a fork or of a merged result cannot take it."""
        pipeline = request.get("head_pipeline") or {}
        if pipeline.get("project_id") != request["project_id"] or pipeline.get("sha") != request["sha"]:
            return
        if state_of(old) != self.states[colour]:
            body = {"name": self.plan_check(), "state": self.states[colour], "description": description}
            self.post_status(request["sha"], {**body, "pipeline_id": pipeline["id"], "ref": pipeline["ref"]})

    def merged_request(self, commit: str) -> int | None:
        for it in self.pages(f"{self.project}/repository/commits/{commit}/merge_requests"):
            # A fast-forward merge has no merge commit.
            last = it.get("merge_commit_sha") or it.get("squash_commit_sha") or it.get("sha")
            if it["state"] == "merged" and last == commit:
                return int(it["iid"])
        return None

    def comments(self, request: int) -> str:
        return f"{self.project}/merge_requests/{request}/notes"

    def comment(self, request: int, number: int) -> str:
        return f"{self.comments(request)}/{number}"

    def status(self, commit: str, name: str) -> Json:
        statuses = [it for it in self.pages(f"{self.project}/repository/commits/{commit}/statuses") if it["name"] == name]
        return max(statuses, key=lambda it: it["id"], default=None)

    def set_status(self, commit: str, name: str, state: str, description: str, old: Json) -> None:
        # GitLab refuses a change from pending to pending.
        if state_of(old) == state:
            return
        # Without these, the status goes to the newest pipeline of any branch, and an earlier one stays pending.
        place = {"ref": os.environ.get("CI_COMMIT_BRANCH"), "pipeline_id": old and old.get("pipeline_id")}
        body = {"name": name, "state": state, "description": description}
        self.post_status(commit, {**body, **{k: v for k, v in place.items() if v}})


def event() -> Json:
    """Returns the event that started the job on GitHub, Gitea or Forgejo."""
    with open(os.environ["GITHUB_EVENT_PATH"], encoding="utf-8") as file:
        return json.load(file)


def state_of(status: Json) -> str | None:
    """GitHub calls the field `state`, the others `status`."""
    return (status.get("state") or status.get("status")) if status else None


def forge_of_job() -> Forge:
    if "CI_API_V4_URL" in os.environ:
        return GitLab()
    return Gitea() if os.environ["GITHUB_API_URL"].rstrip("/").endswith("/api/v1") else Forge()


def is_mine(comment: Json, me: int | None) -> bool:
    """Checks the author, because anybody can write a comment with the mark."""
    author = comment.get("author") or comment.get("user") or {}
    if me is not None:
        return bool(author.get("id") == me)
    name = author.get("login") or author.get("username") or ""
    return name.endswith("[bot]") or name in ("gitea-actions", "forgejo-actions")


def mark_of(command: str, directory: str) -> str:
    return f"<!-- rendezvip {command} of {directory.replace('--', '- -')} -->\n"


def find_comment(forge: Forge, request: int, mark: str) -> Json:
    """Returns the script's own comment with this mark, or None."""
    comments = forge.pages(forge.comments(request))
    return next((it for it in comments if (it.get("body") or "").startswith(mark) and is_mine(it, forge.account)), None)


def write_comment(forge: Forge, request: int, command: str, directory: str, text: str) -> None:
    """Creates or updates the comment with the output of `rendezvip plan` or `rendezvip report`."""
    mark = mark_of(command, directory)
    if len(text) > MAX_LENGTH:
        text = text[:MAX_LENGTH].rsplit("\n", 1)[0] + f"\n\nThe comment is cut here. `rendezvip {command}` shows everything.\n"
    old = find_comment(forge, request, mark)
    if old is None:
        forge.call("POST", forge.comments(request), {"body": mark + text}, is_done=lambda: bool(find_comment(forge, request, mark)))
        print("comment written")
    elif old["body"].strip() != (mark + text).strip():
        forge.call(forge.change_method, forge.comment(request, old["id"]), {"body": mark + text})
        print("comment updated")
    else:
        print("comment unchanged")


def post_plan(forge: Forge, directory: str, text: str) -> None:
    """Writes the plan to the pull request of the job."""
    try:
        write_comment(forge, forge.own_request(), "plan", directory, text)
    except urllib.error.HTTPError as error:
        if error.code != 403 or not forge.expects_read_only_token():
            raise
        print(f"comment.py: the token has no permission to comment (403 {error.reason}); see the plan in the job", file=sys.stderr)


def explain(error: Exception) -> str:
    """Returns the message for an error that ends the job."""
    if isinstance(error, KeyError):
        return f"the variable {error} is not set; does the job run for a pull request or its merge?"
    if not isinstance(error, urllib.error.HTTPError):
        return str(error)
    remedies = {401: "; the token is wrong or has expired, so replace it", 403: "; the token has no permission for this"}
    return f"{error.url}: {error.code} {error.reason}{remedies.get(error.code, '')}"


def output_of(*command: str) -> str:
    """`rendezvip report` exits with 1 for a red result too, so only missing output is a failure."""
    text = subprocess.run(command, stdout=subprocess.PIPE, encoding="utf-8", check=False).stdout
    if not text:
        raise ReportError(f"`{' '.join(command)}` failed")
    return text


def status_name(directory: str) -> str:
    return "rendezvip/report" if directory == "." else f"rendezvip/report ({directory})"


def publish(forge: Forge, directory: str, commit: str, options: list[str]) -> Json:
    """Posts the report of one commit, and returns it."""
    report = json.loads(output_of("rendezvip", "report", directory, "--revision", commit, "--fetch", "--format", "json", *options))
    print(f"{commit[:12]}: {report['state']}")
    request = forge.merged_request(commit)
    if request is not None:
        write_comment(forge, request, "report", directory, report["markdown"])
    # The status comes last: after a green one, no later job looks at the commit.
    name, summary = status_name(directory), " ".join(report["summary"].split())
    description = summary if len(summary) <= MAX_DESCRIPTION else summary[: MAX_DESCRIPTION - 3] + "..."
    forge.set_status(commit, name, forge.states[report["state"]], description, forge.status(commit, name))
    return report


def has_pipeline(commit: str) -> bool:
    command = ["git", "cat-file", "-e", f"{commit}:.rendezvip/job.py"]
    return subprocess.run(command, stderr=subprocess.DEVNULL, check=False).returncode == 0


def unfinished(forge: Forge, directory: str, is_relevant: Callable[[str], bool]) -> dict[str, str | None]:
    """Returns the recent commits that need a report, oldest first, each with its state. HEAD is there even if it is green.

    A red commit turns green if a late site catches up. Other teams' commits cost no call, and get no report.
    """
    commits = output_of("git", "rev-list", "--first-parent", f"--max-count={RECENT}", "HEAD").split()
    found = {}
    has_begun = False
    # One push can bring several commits. Its last one carries the report, even if only an earlier one is relevant.
    needs_report = False
    for commit in reversed(commits):
        needs_report = needs_report or is_relevant(commit)
        if not needs_report:
            continue
        state = state_of(forge.status(commit, status_name(directory)))
        is_head = commit == commits[0]
        if state is None and not is_head and forge.merged_request(commit) is None:
            continue
        needs_report = False
        # A forge cancels the job of a merge if the next one follows at once. Merges before the pipeline get no report.
        has_begun = has_begun or state is not None or has_pipeline(commit)
        if is_head or (has_begun and state != "success"):
            found[commit] = state
    return found


def report_recent(forge: Forge, directory: str, commits: dict[str, str | None], wait: str | None, options: list[str]) -> int:
    """Reports the commits that `unfinished` has found. Only a job that waits fails for a red HEAD."""
    head = output_of("git", "rev-parse", "HEAD").strip()
    earlier = [commit for commit in commits if commit != head]
    report = None
    if head in commits and (wait or commits[head] != "success"):
        # The pull request shows the pending result during the wait. Any wait tells `report` that the push was just now.
        report = publish(forge, directory, head, [*options, "--wait", "1ms"] if wait else options)
        if wait and report["state"] == "pending":
            report = publish(forge, directory, head, [*options, "--wait", wait])
        print(report["markdown"])
    elif wait and earlier:
        # This push may have cancelled the job that was waiting for the last change.
        output_of("rendezvip", "report", directory, "--revision", earlier[-1], "--fetch", *options, "--wait", wait)
    for commit in earlier:
        publish(forge, directory, commit, options)
    return int(bool(wait and report and report["state"] == "red"))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False)
    parser.add_argument("directory", nargs="?", default=".", help="the directory of the manifests")
    parser.add_argument("--report", action="store_true", help="post the results of merged commits")
    parser.add_argument("--wait", metavar="TIME", help="wait this long for the result of HEAD, and fail if it is red")
    args, options = parser.parse_known_args()
    if not args.report and (options or args.wait):
        parser.error("options need --report")
    try:
        forge = forge_of_job()
        if args.report:
            commits = unfinished(forge, args.directory, is_relevant=lambda _: True)
            return report_recent(forge, args.directory, commits, args.wait, options) | int(forge.was_status_refused)
        post_plan(forge, args.directory, sys.stdin.read())
    except (KeyError, OSError, ReportError) as error:
        print(f"comment.py: {explain(error)}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
