#!/usr/bin/env python3
"""Runs a job of the pipeline on GitHub, Gitea, Forgejo or GitLab.

    job.py plan      checks a pull request or an entry of a merge queue, and posts the plan
    job.py report    posts the result of a merge, and plans the open pull requests again

Both jobs ignore changes that affect neither the manifests, the status nor the pipeline.

`rendezvip init` puts this script into `.rendezvip/`. It needs git, Python 3.8 or newer, and a full clone.
The workflow passes the settings as variables. An empty one has its default.

    DIR      the directory of the manifests, as in `source.git.path` on the nodes
    FAIL_ON  the kinds of risk that fail the check, or `none`; `rendezvip plan --help` lists them
    WAIT     the time limit for the result after a push
    SETTLE   a cluster is judged this long after it loaded the commit

If the nodes write their status to another repository, the jobs also need these:

    STATUS_URL         the URL of that repository
    STATUS_READ_TOKEN  a token that can read it over HTTPS; this needs git 2.31 or newer
"""

from __future__ import annotations

import argparse
import base64
import functools
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
import urllib.error
from pathlib import Path

import comment

DIRECTORY = os.environ.get("DIR") or "."
FAIL_ON = os.environ.get("FAIL_ON") or "risk"
WAIT = os.environ.get("WAIT") or "2m"
SETTLE = os.environ.get("SETTLE") or "30s"

IS_GITLAB = "CI_PIPELINE_SOURCE" in os.environ
EVENT = os.environ.get("CI_PIPELINE_SOURCE") or os.environ.get("GITHUB_EVENT_NAME")
CHECKSUM = ".rendezvip/binary.sha256"
# The start of the description of each status that `plan_again` sets.
PLANNED_AGAIN = "Planned again"
NO_PLAN = "### rendezvip plan: nothing changes\n\nThe request changes neither manifests nor status files.\n"


class JobError(Exception):
    """The job cannot continue. The text names the remedy."""


def git(*arguments: str) -> bytes:
    done = subprocess.run(["git", *arguments], stdout=subprocess.PIPE, check=False)
    if done.returncode != 0:
        # The other arguments may contain a token.
        raise JobError(f"`git {arguments[0]}` failed; see its message above")
    return done.stdout


def fetch_branch(branch: str) -> None:
    git("fetch", "--quiet", "--no-tags", "origin", f"+refs/heads/{branch}:refs/remotes/origin/{branch}")


def prepare_clone() -> None:
    # In a container the clone belongs to another user, and git refuses it without this setting.
    if subprocess.run(["git", "rev-parse"], stderr=subprocess.DEVNULL, check=False).returncode != 0:
        git("config", "--global", "--add", "safe.directory", os.getcwd())
    # In the pipeline of a fork on GitLab, origin is the fork. It lacks the binary, and its branches may be outdated.
    project = os.environ.get("CI_MERGE_REQUEST_PROJECT_PATH")
    if project:
        server = os.environ["CI_REPOSITORY_URL"].rpartition(os.environ["CI_PROJECT_PATH"] + ".git")[0]
        git("remote", "set-url", "origin", f"{server}{project}.git")


def add_status_remote() -> None:
    """Lets `plan` and `report` read the status from another repository, if the workflow names one."""
    url = os.environ.get("STATUS_URL")
    if not url:
        return
    git("config", "remote.rendezvip-status.url", url)
    if token := os.environ.get("STATUS_READ_TOKEN"):
        credentials = base64.b64encode(f"x-access-token:{token.strip()}".encode()).decode()
        # actions/checkout sends the job's own token to the whole server. The empty value removes
        # that header for this URL.
        add_git_setting(f"http.{url}.extraHeader", "")
        add_git_setting(f"http.{url}.extraHeader", f"Authorization: Basic {credentials}")
    # Without the status, a plan would compare only files, and a report would blame the nodes.
    try:
        git("ls-remote", "rendezvip-status", "HEAD")
    except JobError:
        remedy = "check the URL, and put a token that can read it into STATUS_READ_TOKEN"
        raise JobError(f"cannot read the repository of STATUS_URL; {remedy}") from None


def add_git_setting(key: str, value: str) -> None:
    """Configures git through the environment, which keeps a token out of files and arguments."""
    count = int(os.environ.get("GIT_CONFIG_COUNT") or 0)
    os.environ[f"GIT_CONFIG_KEY_{count}"] = key
    os.environ[f"GIT_CONFIG_VALUE_{count}"] = value
    os.environ["GIT_CONFIG_COUNT"] = str(count + 1)


def install_binary(directory: Path) -> None:
    """Puts the binary with the committed checksum into PATH. It comes from the repository, unless the runner has it."""
    wanted = Path(CHECKSUM).read_text(encoding="utf-8")[:64]
    installed = shutil.which("rendezvip")
    if installed and hashlib.sha256(Path(installed).read_bytes()).hexdigest() == wanted:
        return

    ref = f"refs/rendezvip/{wanted}"
    remedy = "run `rendezvip init --update` in a clone, then `git push --force origin 'refs/rendezvip/*'`"
    try:
        git("fetch", "--quiet", "--no-tags", "origin", f"+{ref}:{ref}")
    except JobError:
        raise JobError(f"cannot fetch the binary from {ref}; {remedy}") from None
    parts = git("ls-tree", "--name-only", ref).decode().splitlines()
    content = b"".join(git("cat-file", "blob", f"{ref}:{part}") for part in parts)
    if hashlib.sha256(content).hexdigest() != wanted:
        raise JobError(f"the binary in {ref} does not match {CHECKSUM}; {remedy}")

    binary = directory / "rendezvip"
    binary.write_bytes(content)
    binary.chmod(0o755)
    try:
        subprocess.run([binary, "--version"], check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        remedy = f"run `rendezvip init --update --runner-binary FILE` with the static binary for {os.uname().machine}"
        raise JobError(f"the binary does not run on this runner: {error}; {remedy}") from None
    print(f"fetched the binary from {ref}")
    os.environ["PATH"] = f"{directory}{os.pathsep}{os.environ['PATH']}"


def rendezvip(command: str, *options: str) -> tuple[bool, str]:
    """Runs a command for the manifests. Returns whether it succeeded, and its output."""
    done = subprocess.run(["rendezvip", command, DIRECTORY, *options], stdout=subprocess.PIPE, encoding="utf-8", check=False)
    return done.returncode == 0, done.stdout


def plan(commit: str, branch: str, fail_on: str) -> tuple[bool, str]:
    """Plans the merge of a commit. An invalid commit gets its errors as the text."""
    options = ["--prefix", DIRECTORY, "--revision", commit, "--merge-into", f"origin/{branch}", "--fetch", "--format", "markdown"]
    if fail_on != "none":
        options += ["--fail-on", fail_on]
    passed, text = rendezvip("plan", *options)
    return passed, text or "### rendezvip plan failed\n\nThe job's log has the reason.\n"


def try_git(*arguments: str) -> bytes | None:
    """Returns the output of a git command for which a failure is an ordinary result."""
    done = subprocess.run(["git", *arguments], capture_output=True, check=False)
    return done.stdout if done.returncode == 0 else None


@functools.lru_cache
def reading_of(commit: str) -> tuple[int, bytes, bytes]:
    """Returns the manifests of a commit as the nodes understand them, or their errors."""
    done = subprocess.run(["rendezvip", "plan", DIRECTORY, "--revision", commit, "--format", "json"], capture_output=True, check=False)
    return done.returncode, done.stdout, done.stderr


@functools.lru_cache
def manifests_of(commit: str) -> frozenset[str]:
    """Returns the paths of the files that the nodes read in a commit."""
    command = ["rendezvip", "validate", DIRECTORY, "--revision", commit, "--prefix", DIRECTORY, "--list"]
    lines = os.fsdecode(subprocess.run(command, capture_output=True, check=False).stdout).splitlines()
    return frozenset(line.split(maxsplit=1)[1] for line in lines if line.startswith("read "))


def is_status_file(path: str, manifests: frozenset[str]) -> bool:
    """Checks whether a file is in a directory `status` beside the manifests of a cluster."""
    places = {Path(manifest).parent for manifest in manifests} | {Path(DIRECTORY)}
    return any(above.name == "status" and above.parent in places for above in Path(path).parents)


@functools.lru_cache
def is_relevant(commit: str, target: str) -> bool:
    """Checks whether the changes that a commit brings to `target` affect the manifests, the status or the pipeline."""
    found = try_git("merge-base", target, commit)
    if not found:
        return True
    base = found.decode().strip()
    # A cluster can include files from outside its directory, so the whole repository counts.
    for path in os.fsdecode(git("diff", "--name-only", "--no-renames", "-z", base, commit)).split("\0"):
        if path.startswith(".rendezvip/"):
            return True
        if not path.endswith((".yaml", ".yml")):
            continue
        manifests = manifests_of(base) | manifests_of(commit)
        if path in manifests or is_status_file(path, manifests):
            return True
        # A workflow of the pipeline names this script.
        if any(b".rendezvip/" in (try_git("cat-file", "blob", f"{side}:{path}") or b"") for side in (base, commit)):
            return True
    # Some commits of the nodes change only the history.
    if git("rev-list", "--max-count=1", "--grep=^Rendezvip-Scribe: ", f"{base}..{commit}"):
        return True
    # Only the binary knows the effect of a link or an ignore file.
    return reading_of(base) != reading_of(commit)


def is_relevant_merge(commit: str) -> bool:
    """Checks a commit of the followed branch against its first parent."""
    return is_relevant(commit, f"{commit}^")


def can_post() -> bool:
    if IS_GITLAB and not os.environ.get("GITLAB_TOKEN"):
        print("GITLAB_TOKEN is not set, so the job writes no comment")
        return False
    return True


def target_branch() -> str:
    if IS_GITLAB:
        return os.environ["CI_MERGE_REQUEST_TARGET_BRANCH_NAME"]
    if EVENT == "merge_group":
        return str(comment.event()["merge_group"]["base_ref"]).replace("refs/heads/", "", 1)
    return os.environ["GITHUB_BASE_REF"]


def save_results(text: str, findings: str) -> None:
    """Shows the plan in the job. The forge shows the findings beside the lines of the diff."""
    print(text)
    if IS_GITLAB:
        Path("gl-code-quality-report.json").write_text(findings, encoding="utf-8")
        Path("plan.md").write_text(text, encoding="utf-8")
    else:
        print(findings)
        Path(os.environ.get("GITHUB_STEP_SUMMARY") or os.devnull).write_text(text, encoding="utf-8")


def has_page() -> bool:
    """An entry of a merge queue has no page for a comment."""
    return EVENT != "merge_group" and can_post()


def withdraw_plan() -> None:
    """Replaces the plan of an earlier commit of the pull request. The check passes even if the forge fails."""
    forge = comment.forge_of_job()
    try:
        if comment.find_comment(forge, forge.own_request(), comment.mark_of("plan", DIRECTORY)):
            comment.post_plan(forge, DIRECTORY, NO_PLAN)
    except OSError as error:
        print(f"cannot replace an earlier plan, if there is one: {comment.explain(error)}", file=sys.stderr)


def plan_job() -> int:
    branch = target_branch()
    fetch_branch(branch)
    if not is_relevant(git("rev-parse", "HEAD").decode().strip(), f"origin/{branch}"):
        save_results(NO_PLAN, "[]" if IS_GITLAB else "")
        if has_page():
            withdraw_plan()
        return 0

    add_status_remote()
    passed, text = plan("HEAD", branch, FAIL_ON)
    _, findings = rendezvip("validate", "--prefix", DIRECTORY, "--format", "gitlab" if IS_GITLAB else "github")
    save_results(text, findings)
    if has_page():
        comment.post_plan(comment.forge_of_job(), DIRECTORY, text)
    return 0 if passed else 1


def plan_again(forge: comment.Forge, number: int, branch: str, only_errors: bool) -> None:
    """Updates the comment and the check of an open pull request. It reads the request's files, and runs none of them."""
    git("fetch", "--quiet", "--no-tags", "origin", forge.request_ref.format(number))
    commit = git("rev-parse", "FETCH_HEAD").decode().strip()
    if not is_relevant(commit, f"origin/{branch}"):
        return
    if git("diff", "--name-only", f"origin/{branch}...{commit}", "--", CHECKSUM):
        print(f"request {number} changes the binary, so only its own job can plan it")
        return
    passed, text = plan(commit, branch, "none" if only_errors else FAIL_ON)
    if only_errors and passed:
        return
    # A push during the plan has started a job of its own.
    request = forge.request(number)
    if not forge.is_open_at(request, commit):
        return
    print(f"request {number}: {'green' if passed else 'red'}")
    comment.write_comment(forge, number, "plan", DIRECTORY, text)

    # The request's own job may have failed for another reason, so a green plan clears only a status from here.
    old = forge.status(commit, forge.plan_check())
    if not passed:
        forge.set_plan_status(request, "red", f"{PLANNED_AGAIN} after a merge: see the comment", old)
    elif old and (old.get("description") or "").startswith(PLANNED_AGAIN):
        forge.set_plan_status(request, "green", f"{PLANNED_AGAIN} after a merge", old)


def plan_open_requests(forge: comment.Forge, only_errors: bool) -> int:
    """Plans each open pull request against the new state of its target. Returns 1 if the forge refused a result."""
    branch = os.environ["CI_COMMIT_BRANCH" if IS_GITLAB else "GITHUB_REF_NAME"]
    try:
        numbers = forge.open_requests(branch)
    except urllib.error.HTTPError as error:
        print(f"cannot list the open requests: {comment.explain(error)}", file=sys.stderr)
        # A repository can have pull requests turned off.
        return 0 if error.code == 404 else 1
    if numbers:
        fetch_branch(branch)
    code = 0
    for number in numbers:
        try:
            plan_again(forge, number, branch, only_errors)
        except JobError as error:
            # One broken request, such as one without common history, must not fail the job of every merge.
            print(f"cannot plan request {number} again: {error}", file=sys.stderr)
        except OSError as error:
            print(f"cannot update request {number}: {comment.explain(error)}", file=sys.stderr)
            code = 1
    return code


def report_job() -> int:
    wait = WAIT if EVENT == "push" else None
    options = ["--settle", SETTLE]
    if not can_post():
        add_status_remote()
        passed, text = rendezvip("report", "--fetch", *options, *(["--wait", wait] if wait else []))
        print(text)
        return 0 if passed else 1

    forge = comment.forge_of_job()
    commits = comment.unfinished(forge, DIRECTORY, is_relevant_merge)
    if EVENT == "push" and not commits:
        print("the push changes neither manifests nor status files, and all earlier reports are green")
        return 0

    add_status_remote()
    code = 0
    # Until the cluster runs the merged commit, each plan would include that commit's risks. Errors need not wait.
    if EVENT == "push":
        code |= plan_open_requests(forge, only_errors=True)
    code |= comment.report_recent(forge, DIRECTORY, commits, wait, options)
    if EVENT != "schedule":
        code |= plan_open_requests(forge, only_errors=False)
    return code | int(forge.was_status_refused)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("job", choices=["plan", "report"])
    job = parser.parse_args().job
    try:
        with tempfile.TemporaryDirectory(dir=os.environ.get("RUNNER_TEMP")) as directory:
            prepare_clone()
            install_binary(Path(directory))
            return plan_job() if job == "plan" else report_job()
    except (JobError, KeyError, OSError, comment.ReportError) as error:
        print(f"job.py: {comment.explain(error)}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
