"""Pull requests, good and mistaken. Each story compares the comments with what the nodes really do."""

import json
import re
import subprocess

import gitea
import pages
from load import until
from team import (
    HEARTBEAT,
    NODES,
    README,
    STATUS_BRANCH,
    Team,
    down,
    held,
    manifest,
    pool,
    runs,
)


def says(comment, *parts):
    for part in parts:
        assert part in comment, f"`{part}` is not in:\n{comment}"


def never_says(comment, *parts):
    for part in parts:
        assert part not in comment, f"`{part}` is in:\n{comment}"


def answers(vip):
    return subprocess.run(["ping", "-c1", "-W1", vip], capture_output=True, check=False).returncode == 0


def dns(team):
    """A new pool. A further address in an existing one might move others."""
    return pool("dns", team.ip(120))


def good_change(team):
    """A pull request is valid, then broken, then valid again. Its one comment follows."""
    team.use_compact_layout()
    team.create()
    mail, new = team.ip(110), team.ip(120)
    old = team.owners()[mail]
    preferred = "lb2" if old == "lb1" else "lb1"
    pull = team.propose("Add DNS and move mail, as @bob asks in #1", {"pools/dns.yaml": dns(team)})
    says(pull.plan("success"), "plan: 1 VIP is added", pull.head[:12])
    pull.push("Move mail", {"pools/mail.yaml": pool("mail", mail, f"perfer: [{preferred}]")})
    plan = pull.plan("failure")
    says(plan, "pools/mail.yaml", "perfer", pull.head[:12])
    never_says(plan, "is added")
    pull.push("Fix a typo", {"pools/mail.yaml": pool("mail", mail, f"prefer: [{preferred}]")})
    plan = pull.plan("success")
    says(plan, "plan: 1 VIP moves, 1 is added", f"| `{mail}` | mail | {old} | {preferred} |")
    never_says(plan, "perfer", "Risk")

    pull.merge()
    report, owners = pull.report("success", "1 VIP moved, 1 was added, as planned"), team.owners()
    assert owners[mail] == preferred, owners
    says(plan, f"| `{new}` | dns | - | {owners[new]} |")
    says(report, f"| `{new}` | dns | - | {owners[new]} | {owners[new]} |", f"| `{mail}` | mail | {old} | {preferred} | {preferred} |")
    until(lambda: answers(new) and answers(mail), "the VIPs answer")
    says(team.nodes[0].log.read_text(), "webhook received")

    with pages.signed_in(team.forge.owner) as browser:
        link = re.search(r"\[status diff\]\(<(.*?)>\)", report)[1]
        diff = pages.read(browser, team, link, "#diff-file-boxes", "diff")
        says(diff, "status/pools/dns.yaml", f"planned: {preferred}")
        never_says(diff, "status/pools/web.yaml")
        log = pages.read(browser, team, f"{gitea.URL}/{team.name}/commits/branch/{STATUS_BRANCH}", "#commits-table", "log")
        says(log, f'"Add DNS and move mail, as @ bob asks in # 1" ({pull.merged[:7]}) runs')
        with_references = "[...document.querySelectorAll('#commits-table tr')].filter(row => row.querySelector('.ref-issue, .mention'))"
        rows = browser.run(f"return {with_references}.map(row => row.textContent).join()")
        says(rows, "Merge pull request")
        never_says(rows, "[skip ci]")


def same_address(team):
    """Two open pull requests add one address. The merge of the first turns the check of the second red."""
    team.create()
    first = team.propose("Add a VIP for DNS", {"pools/dns.yaml": dns(team)})
    second = team.propose("Add a VIP for NTP", {"pools/ntp.yaml": pool("ntp", team.ip(120))})
    second.plan("success")
    first.merge()
    until(lambda: second.statuses(second.head)["rendezvip / plan (pull_request)"] == "failure", "the second check turns red")
    says(second.comment("plan"), "RV0214")


def other_team(team: Team) -> None:
    """Another team's pull request passes the required check, and gets no comment before or after its merge."""
    team.create()
    other = team.propose("Describe the backup", {"docs/backup.md": "Every night.\n"})
    other.plan("success")
    pull = team.propose("Add a VIP for DNS", {"pools/dns.yaml": dns(team)})
    pull.plan("success")
    pull.merge()
    pull.report("success", "1 VIP was added, as planned")
    other.merge()
    job = until(lambda: other.job(other.merged, "push"), "the job of the other team's merge ends")
    assert job.passed and not other.comments(), f"{other.comments()}\n{job.log}"


def wrong_subnet(team):
    team.create()
    vip = team.ip(111, net=1)
    pull = team.propose("Add a VIP for mail", {"pools/mail.yaml": pool("mail", f"{team.ip(110)}, {vip}")})
    says(pull.plan("failure"), f"**Risk:** no node will serve 1 VIP of pool mail (`{vip}`)", "subnet")
    pull.merge()
    says(pull.report("failure", "no node serves 1 VIP"), f"| `{vip}` | mail | - | no owner | **no owner** |", "subnet")
    assert vip not in team.owners()


def misspelt_check(team):
    """The nodes define `haproxy`."""
    team.create()
    pull = team.propose("Check HAProxy for mail", {"pools/mail.yaml": pool("mail", team.ip(110), "health: [hapoxy]")})
    says(pull.plan("failure"), "**Risk:** no node defines the check `hapoxy` of pool mail")
    pull.merge()
    says(pull.report("failure", "pool mail"), "hapoxy")


def wrong_range(team):
    """The third number of the range's end is wrong."""
    team.create()
    pull = team.propose("Use three VIPs for mail", {"pools/mail.yaml": pool("mail", f"{team.ip(101)}-{team.ip(103, net=1)}")})
    says(pull.plan("failure"), "**Risk:** no node will serve", f"`{team.ip(0, net=1)}`", "263 VIPs")
    pull.merge()
    until(lambda: team.ip(200) in team.owners(), "the nodes take the addresses in their subnet")
    pull.report("failure", "no node serves")


def wrong_api_version(team):
    """The first commit is invalid. The nodes refuse it, and the pool stays."""
    team.create()
    before = team.owners()
    pull = team.propose("Update the API version", {"pools/mail.yaml": team.files["pools/mail.yaml"].replace("rendezvip/", "rendezvip.io/")})
    says(pull.plan("failure"), "pools/mail.yaml:1", "did you mean `rendezvip/v1`", pull.head[:12])
    pull.merge()
    team.until_reported("the nodes refuse the commit", lambda status: "RV0114" in json.dumps(status["conditions"]))
    says(pull.report("failure", "the nodes refuse it"), "RV0114")
    assert team.owners() == before


def settings(team):
    """Changes that move no VIP."""
    team.create()
    before, slower = team.owners(), "failover: {heartbeat: 3s}"
    pull = team.propose("Tune the timers", {
        "cluster.yaml": manifest("Cluster", "prod", slower), "pools/mail.yaml": pool("mail", team.ip(110), "handover: {linger: 30s}")})
    says(pull.plan("success"), "2 changed settings", "| `failover.heartbeat` | cluster | 2s | 3s |", "| `handover.linger` | pool mail |", "| 30s |")
    pull.merge("squash")
    says(pull.report("success", "no VIP moved, 2 settings changed"), "| `failover.heartbeat` | cluster | 2s | 3s |")
    assert team.owners() == before

    pull = team.propose("Freeze the cluster", {"cluster.yaml": manifest("Cluster", "prod", f"{slower}, rollout: {{hold: true}}")})
    says(pull.plan("success"), "| `rollout.hold` | cluster |", "| true |")
    pull.merge()
    team.until_reported("the nodes hold the commit", lambda status: status.get("rollout"))
    pull.report("pending", "is held")


def dead_node(team):
    """A node is removed while another one is dead. The repository has no README, so the status is its branch's front page."""
    team.use_compact_layout()
    team.create({**team.files, "pools/web.yaml": pool("web", f"{team.ip(50)}-{team.ip(53)}", "prefer: [lb2]")})
    _, lb2, lb3 = team.nodes
    lb3.lose_power()
    team.until_reported("lb3 is replaced", lambda status: down(status) == {"lb3": "dead"} and len(held(status)) == 5 and "lb3" not in held(status).values())
    text, picture = pages.status(team, "")
    says(text, "prod: All 5 VIPs are served, but lb3 is down", "planned")
    says(picture, "lb3: down")
    pull = team.propose("Retire lb2", {"nodes/lb2.yaml": None, "pools/web.yaml": team.files["pools/web.yaml"]})
    plan = pull.plan("failure")
    says(plan, "**Risk:** 1 of 2 nodes (down: lb3) are no quorum", f"| `{team.ip(50)}` | web | lb2 | lb1 |")
    pull.merge()
    until(lambda: list(team.owners().values()) == ["lb1"] * 5, "lb1 has all VIPs")
    pull.report("failure", "quorum")
    # The first report may be older than the move.
    team.until_reported("the commit runs", lambda status: runs(status, pull.merged))
    team.run_scheduled_job()
    never_says(pull.report("failure", "quorum"), "not loaded")
    # lb2 has voted until now.
    lb2.lose_power()
    until(lambda: not team.owners(), "lb1 has no quorum, as the plan said")


def two_sites(team):
    """The manifests of prod in a directory, and those of a staging site with one node."""
    return {
        **{f"prod/{name}": text for name, text in team.files.items()},
        "stage/cluster.yaml": manifest("Cluster", "stage", HEARTBEAT),
        "stage/node.yaml": manifest("Node", "stage1", f"address: {team.ip(11, net=1)}"),
        "stage/web.yaml": pool("web", team.ip(50, net=1)),
    }


def second_site(team):
    """The manual's step from one cluster to several."""
    team.create()
    before = team.owners()
    pull = team.propose("Add a site for staging", {**dict.fromkeys(team.files), **two_sites(team)})
    plan = pull.plan("success")
    says(plan, "prod: nothing changes", "stage: 1 VIP is added")
    never_says(plan, "removed", "removes")
    pull.merge()
    team.start(team.net + 1, {"stage1": 11})
    says(pull.report("success", "stage: 1 VIP was added"), "prod: nothing changed")
    assert team.owners() == {**before, team.ip(50, net=1): "stage1"}


def soak(team):
    """prod waits for staging, except for a change in its own directory."""
    first = team.create({**two_sites(team), "prod/cluster.yaml": manifest("Cluster", "prod", f"{HEARTBEAT}, rollout: {{after: [stage]}}")})
    team.start(team.net + 1, {"stage1": 11})
    team.until_settled(first, "stage")
    pull = team.propose("Add a VIP for DNS", {"prod/pools/dns.yaml": dns(team)})
    plan = pull.plan("success")
    says(plan, "prod: 1 VIP is added")
    never_says(plan, "30 min")
    pull.merge()
    until(lambda: team.ip(120) in team.owners(), "prod has the new VIP without a soak")
    pull.report("success", "prod: 1 VIP was added, as planned")

    pull = team.propose("Add a VIP for NTP at both sites", {
        "stage/ntp.yaml": pool("ntp", team.ip(123, net=1)), "prod/pools/ntp.yaml": pool("ntp", team.ip(123))})
    says(pull.plan("success"), "once stage has run it for 30 min")
    pull.merge()
    until(lambda: team.ip(123, net=1) in team.owners(), "stage has the new VIP")
    team.until_reported("prod waits", lambda status: status.get("rollout"))
    pull.report("pending", "waits for stage")
    assert team.ip(123) not in team.owners()
    # No job waits for half an hour: a scheduled one finishes the report.
    team.nodes[0].command("rollout", "pass", "--reason=tested by hand")
    says(pull.report("success", "prod: 1 VIP was added, as planned"), "stage: 1 VIP was added, as planned", "did not wait the soak time of 30 min")
    assert team.ip(123) in team.owners()


def fork(team):
    """The fork's `main` lacks two VIPs that were added since. The plan must not compare with it."""
    colleague, first = team.forge.colleague, team.create()
    team.call("PUT", f"/collaborators/{colleague.name}", permission="write")
    colleague.call("POST", f"/repos/{team.name}/forks", name=team.home.name)
    pull = team.propose("Add two VIPs for NTP", {"pools/ntp.yaml": pool("ntp", f"{team.ip(123)}-{team.ip(124)}")})
    pull.merge()
    team.until_settled(pull.merged)

    pull = team.propose("Add a VIP for DNS", {"pools/dns.yaml": dns(team)}, first, colleague)
    plan = pull.plan("success")
    says(plan, "rendezvip plan: 1 VIP is added\n", "8 VIPs on 3 nodes")
    never_says(plan, "Risk")
    pull.merge()
    until(lambda: len(team.owners()) == 8, "the nodes have the VIPs of both pull requests")
    pull.report("success", "1 VIP was added, as planned")


def status_branch(team):
    """The nodes' key cannot write `main`. Their branch can be merged, and the team's README stays."""
    team.use_compact_layout()
    first = team.create()
    text, picture = pages.status(team, "status")
    says(text, "prod: All 5 VIPs are served", first[:10], team.ip(110))
    says(picture, "lb1: alive", "mail")
    team.commit("Bypass the review", {})
    ssh = f"ssh -F none -o IdentitiesOnly=yes -i {team.home / 'deploy_key'} -o UserKnownHostsFile={team.forge.server.known_hosts}"
    says(team.git("-c", f"core.sshCommand={ssh}", "push", team.ssh_url, "HEAD:main", check=False).stderr, "protected branch")

    pull = team.adopt("Merge the status", STATUS_BRANCH)
    if team.forge.pictures:
        with pages.signed_in(team.forge.owner) as browser:
            pages.read(browser, team, f"{gitea.URL}/{team.name}/pulls/{pull.number}/files", "#diff-file-boxes", "files")
    pull.merge()
    assert team.git("show", "origin/main:README.md") == README.strip()
    says(team.git("show", "origin/main:status/pools/mail.yaml"), team.ip(110))
    team.until_settled(pull.merged)


def separate_status(team: Team) -> None:
    """The status is in a private repository, which the job's own token cannot read."""
    owner = team.forge.owner
    team.create_repository(team.files)
    name = f"{team.name}-status"
    owner.call("POST", "/user/repos", name=f"{team.home.name}-status", private=True)
    key = team.home / "status_key"
    owner.call("POST", f"/repos/{name}/keys", title="nodes", key=gitea.ssh_key(key), read_only=False)
    status = {"url": f"ssh://git@{gitea.ADDRESS}/{name}.git", "sshKeyFile": key,
              "knownHostsFile": team.forge.server.known_hosts}
    team.start(team.net, NODES, {"status": {"git": status}})
    team.git("remote", "add", "rendezvip-status", team.url(owner).replace(".git", "-status.git"))
    team.status_repository = name
    team.until_settled(team.git("rev-parse", "HEAD"))

    path = ".gitea/workflows/rendezvip.yaml"
    workflow = team.forge.pipeline[path].replace("# STATUS_", "STATUS_")
    workflow = workflow.replace("https://git.example/team/vips-status", f"{gitea.URL}/{name}")
    pull = team.propose("Read the status in its own repository", {path: workflow})
    pull.plan("failure")
    says(pull.job(pull.head, "pull_request").log, "cannot read the repository of STATUS_URL")

    team.call("PUT", "/actions/secrets/STATUS_READ_TOKEN", data=owner.token)
    pull.push("Add a VIP for DNS", {"pools/dns.yaml": dns(team)})
    says(pull.plan("success"), "which runs", f"/{name}/src/branch/{STATUS_BRANCH}")
    pull.merge()
    pull.report("success", "1 VIP was added, as planned")


def pair(team):
    """The forge breaks the tie of two nodes. The ticket starts no job."""
    nodes = {"lb1": 11, "lb2": 12}
    files = {name: text for name, text in team.files.items() if name != "nodes/lb3.yaml"}
    first = team.create_repository({**files, "cluster.yaml": manifest("Cluster", "prod", "tieBreaker: git")})
    team.start(team.net, nodes)
    dead, survivor = team.nodes

    def ties(status):
        return [it.get("tie") or {} for it in status["members"]]
    team.until_reported("both nodes are armed", lambda status: runs(status, first) and all(it.get("armed") for it in ties(status)))
    dead.lose_power()
    team.until_reported("lb2 serves alone", lambda status: list(held(status).values()) == ["lb2"] * 5 and ties(status)[1].get("wonWith"))
    assert all(answers(vip) for vip in survivor.vips())
    team.git("fetch", "--quiet", "origin")
    says(team.git("log", "-1", f"origin/{STATUS_BRANCH}-ticket/prod"), "held by lb2, as lb1 is unreachable")
    assert not team.jobs("push")


def borders(team: Team) -> None:
    """Two teams have borders. Only a request within its own border is green, and the nodes refuse the others too."""
    shop = f"shop: {{directory: teams/shop, addresses: [{team.ip(128)}/28]}}"
    mail = f"mail: {{directory: teams/mail, addresses: [{team.ip(110)}-{team.ip(119)}]}}"
    files = {**team.files, "cluster.yaml": manifest("Cluster", "prod", f"{HEARTBEAT}, borders: {{{shop}, {mail}}}")}
    files["teams/mail/mail.yaml"] = files.pop("pools/mail.yaml")
    team.create(files)
    own = team.propose("Add the shop", {"teams/shop/shop.yaml": pool("shop", team.ip(129))})
    never_says(own.plan("success"), "Owners of")
    own.merge()
    until(lambda: answers(team.ip(129)), "the team's VIP answers")
    team.until_settled(own.merged)
    assert list(held(team.ask("status", "--repo=.", "--team=shop"))) == [team.ip(129)]
    before = team.owners()

    breaches = {
        "teams/shop/node.yaml": manifest("Node", "lb4", f"address: {team.ip(14)}"),
        "teams/shop/neighbour.yaml": pool("neighbour", team.ip(111)),
        "teams/shop/typo.yaml": pool("typo", team.ip(229)),
    }
    for path, text in breaches.items():
        says(team.propose(f"Add {path}", {path: text}).plan("failure"), path, "RV0230", "shop", f"{team.ip(128)}-{team.ip(143)}")
    team.call("DELETE", "/branch_protections/main")
    team.git("checkout", "--quiet", "-B", "main", own.merged)
    earlier: dict[str, str | None] = {}
    for path, text in breaches.items():
        team.commit(f"Push {path} [skip ci]", {**earlier, path: text})
        team.git("push", "--quiet", "origin", "main")
        refusal = re.compile(f"{path}.*RV0230")
        team.until_reported(f"the nodes refuse {path}", lambda status, refusal=refusal: refusal.search(json.dumps(status["conditions"])))
        assert team.owners() == before
        earlier = {path: None}


STORIES = [soak, pair, settings, good_change, dead_node, fork, separate_status, status_branch, second_site,
           wrong_range, wrong_subnet, misspelt_check, wrong_api_version, same_address, other_team]
