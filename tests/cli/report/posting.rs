//! The report jobs of the three pipelines, against servers with each forge's routes for comments
//! and statuses.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{LONG_AGO, Status, Story, document, status};
use crate::ask::git;
use crate::needs;
use crate::pipelines::{Request, add_scripts, commands};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    GitHub,
    Gitea,
    GitLab,
}

/// The data of a forge. Lists come one entry to a page.
#[derive(Default)]
struct Data {
    /// The merge commit of each pull request. Its number is the index.
    merges: Vec<String>,
    /// Pull request and text. The id is the index.
    comments: Vec<(usize, String)>,
    /// The states that each commit got, and the last description.
    statuses: BTreeMap<String, (Vec<String>, String)>,
    /// The head of the open pull request [`OPEN`].
    open: Option<String>,
    /// The heads of further open pull requests, whose numbers follow [`OPEN`].
    others: Vec<String>,
    refuses_statuses: bool,
    /// The method and the path of each call.
    calls: Vec<String>,
}

const OPEN: usize = 70;

impl Data {
    #[expect(clippy::too_many_lines, reason = "one arm for each route")]
    fn answer(&mut self, kind: Kind, request: &Request) -> (&'static str, Value) {
        let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
        self.calls.push(format!("{} {path}", request.method));
        let page: usize = query.rsplit_once("&page=").map_or(1, |(_, page)| page.parse().unwrap());
        let paged = |all: Vec<Value>| Value::from_iter(all.into_iter().skip(page - 1).take(1));
        let project = match kind {
            Kind::GitHub => "/repos/net/vips/",
            Kind::Gitea => "/api/v1/repos/net/vips/",
            Kind::GitLab => "/projects/12/",
        };
        let route: Vec<&str> = path.strip_prefix(project).unwrap_or(path).split('/').collect();
        let text = |key: &str| request.body[key].as_str().unwrap().to_owned();
        let merge_of = |commit: &str| self.merges.iter().position(|it| it == commit);
        let check_of = |commit: &str| match kind {
            _ if self.open.as_deref() != Some(commit) => "rendezvip/report",
            Kind::GitHub => "plan",
            Kind::Gitea => "rendezvip / plan (pull_request)",
            Kind::GitLab => "rendezvip/plan",
        };
        let heads = self.open.iter().chain(&self.others);
        let open: Vec<Value> =
            heads.zip(OPEN..).map(|(head, number)| open_request(kind, number, head)).collect();
        let latest = |commit: &str, name: &str, state: &str| {
            let other = json!({"id": 1, name: "lint", state: "success"});
            let own = self.statuses.get(commit).map(|(states, description)| {
                json!({"id": 2, name: check_of(commit), state: states.last(), "description": description})
            });
            paged([other].into_iter().chain(own).collect())
        };
        if !request.is_authorized {
            return ("403 Forbidden", json!({}));
        }
        let is_gitlab = kind == Kind::GitLab;
        let answer = match (request.method.as_str(), &route[..], kind) {
            ("GET", ["", "user"], Kind::GitLab) => json!({"id": 5}),
            ("GET", ["commits", commit, "pull"], Kind::Gitea) if merge_of(commit).is_some() => {
                json!({"number": merge_of(commit)})
            }
            ("GET", ["commits", commit, "pulls"], Kind::GitHub) => {
                let open =
                    json!({"id": 90, "number": 90, "merged_at": null, "merge_commit_sha": commit});
                let merged = merge_of(commit)
                    .map(|at| json!({"id": at, "number": at, "merged_at": "now", "merge_commit_sha": commit}));
                paged([open].into_iter().chain(merged).collect())
            }
            ("GET", ["repository", "commits", commit, "merge_requests"], Kind::GitLab) => {
                let open = json!({"id": 90, "iid": 90, "state": "opened", "sha": commit});
                let merged = merge_of(commit)
                    .map(|at| json!({"id": at + 100, "iid": at, "state": "merged", "merge_commit_sha": commit}));
                paged([open].into_iter().chain(merged).collect())
            }
            ("GET", ["commits", commit, "status"], Kind::GitHub) => {
                json!({"statuses": latest(commit, "context", "state")})
            }
            ("GET", ["commits", commit, "status"], Kind::Gitea) => {
                json!({"statuses": latest(commit, "context", "status")})
            }
            ("GET", ["repository", "commits", commit, "statuses"], Kind::GitLab) => {
                latest(commit, "name", "status")
            }
            ("GET", ["pulls" | "merge_requests"], _) => paged(open),
            ("GET", ["pulls" | "merge_requests", number], _) => {
                open[number.parse::<usize>().unwrap() - OPEN].clone()
            }
            ("POST", ["statuses", _], _)
                if self.refuses_statuses || is_gitlab && request.token != "maintainer" =>
            {
                return ("403 Forbidden", json!({}));
            }
            ("POST", ["statuses", commit], _) => {
                let (states, description) = self.statuses.entry((*commit).to_owned()).or_default();
                let is_known = ["pending", "success", if is_gitlab { "failed" } else { "failure" }]
                    .contains(&&*text("state"));
                let is_repeated = is_gitlab && states.last() == Some(&text("state"));
                let is_named = text(if is_gitlab { "name" } else { "context" }) == check_of(commit);
                if !is_known
                    || is_repeated
                    || !is_named
                    || text("description").chars().count() > 140
                {
                    return ("400 Bad Request", json!({}));
                }
                states.push(text("state"));
                *description = text("description");
                json!({})
            }
            ("PATCH", ["issues", "comments", id], Kind::GitHub | Kind::Gitea)
            | ("PUT", ["merge_requests", _, "notes", id], Kind::GitLab) => {
                self.comments[id.parse::<usize>().unwrap()].1 = text("body");
                json!({})
            }
            (method, ["issues", number, "comments"], Kind::GitHub | Kind::Gitea)
            | (method, ["merge_requests", number, "notes"], Kind::GitLab) => {
                let number = number.parse().unwrap();
                self.comments.extend((method == "POST").then(|| (number, text("body"))));
                let login =
                    if kind == Kind::Gitea { "gitea-actions" } else { "github-actions[bot]" };
                let own =
                    self.comments.iter().enumerate().filter(|(_, (request, _))| *request == number);
                paged(
                    own.map(|(id, (_, body))| json!({"id": id, "body": body, "user": {"id": 5, "login": login}}))
                        .collect(),
                )
            }
            _ => return ("404 Not Found", json!({})),
        };
        ("200 OK", answer)
    }
}

fn open_request(kind: Kind, number: usize, head: &str) -> Value {
    if kind != Kind::GitLab {
        return json!({"id": number, "number": number, "state": "open", "base": {"ref": "main"}, "head": {"sha": head}});
    }
    json!({
        "id": number, "iid": number, "state": "opened", "target_branch": "main", "sha": head, "project_id": 12,
        "head_pipeline": {"id": 3, "project_id": 12, "sha": head, "ref": "change"},
    })
}

/// A forge with the story's repository, and a runner.
struct Runner {
    kind: Kind,
    api: String,
    data: Arc<Mutex<Data>>,
}

impl Runner {
    fn new(kind: Kind) -> Self {
        let (listener, data) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Mutex::new(Data::default())));
        let api = format!(
            "http://{}{}",
            listener.local_addr().unwrap(),
            if kind == Kind::Gitea { "/api/v1" } else { "" }
        );
        let served = Arc::clone(&data);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (code, answer) = served.lock().unwrap().answer(kind, &Request::read(&stream));
                Request::reply(&stream, code, &answer);
            }
        });
        Self { kind, api, data }
    }

    /// Runs the report job in a fresh clone. Returns whether it succeeded, and its output.
    fn job(&self, story: &Story, event: &str) -> (bool, String) {
        let home = TempDir::new().unwrap();
        git(home.path(), &["clone", "-q", story.dir().to_str().unwrap(), "work"]);
        let work = home.path().join("work");
        add_scripts(&work);
        let (file, pointer) = match self.kind {
            Kind::GitHub => ("github/workflow.yaml", "/jobs/report/steps/1/run"),
            Kind::Gitea => ("gitea/workflow.yaml", "/jobs/report/steps/1/run"),
            Kind::GitLab => ("gitlab/templates/rendezvip/template.yml", "/rendezvip-report/script"),
        };
        let names = match self.kind {
            Kind::GitLab => {
                ["CI_API_V4_URL", "GITLAB_TOKEN", "CI_PIPELINE_SOURCE", "CI_COMMIT_BRANCH"]
            }
            _ => ["GITHUB_API_URL", "GITHUB_TOKEN", "GITHUB_EVENT_NAME", "GITHUB_REF_NAME"],
        };
        let binary = Path::new(env!("CARGO_BIN_EXE_rendezvip")).parent().unwrap();
        let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", &commands(file, pointer)]).current_dir(&work).env_clear();
        bash.envs(names.into_iter().zip([&self.api, "secret", event, "main"]))
            .env("PATH", path)
            .env("HOME", home.path());
        bash.envs([
            ("GITHUB_REPOSITORY", "net/vips"),
            ("CI_PROJECT_ID", "12"),
            ("GITLAB_STATUS_TOKEN", "maintainer"),
            ("WAIT", "10ms"),
            ("SETTLE", "30s"),
        ]);
        let output = bash.output().unwrap();
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    /// Checks the states that a commit has had, and the only report in its pull request.
    #[track_caller]
    fn shows(&self, commit: &str, states: &[&str], part: &str) {
        let data = self.data.lock().unwrap();
        let request = data.merges.iter().position(|it| it == commit).unwrap();
        let is_report = |(number, body): &&(usize, String)| {
            *number == request && body.starts_with("<!-- rendezvip report of . -->")
        };
        let reports: Vec<_> = data.comments.iter().filter(is_report).collect();
        assert!(
            matches!(reports[..], [(_, body)] if body.contains(part)),
            "{:?}: {reports:#?}",
            self.kind
        );
        assert_eq!(data.statuses[commit].0, states, "{:?}", self.kind);
    }
}

/// A held commit is pending. The job of the next merge is cancelled, and the one after that is
/// invalid. Hours later the site loads the commit, and a scheduled job finishes the reports.
fn results_come_back(kind: Kind) {
    let Some(_) = needs::program("python3", "python3") else { return };
    let (story, runner) = (Story::new(LONG_AGO), Runner::new(kind));
    let held = story.merge(0, "addresses: [10.99.0.100], prefer: [edge-b]");
    let waiting = format!(
        "waiting: {{revision: 'main@sha1:{held}', held: '{}'}}",
        "for a long reason ".repeat(10)
    );
    let rollout = document(
        "RolloutStatus",
        "lab",
        &format!("status: {{rollout: {{after: [], soakSeconds: 0, {waiting}}}}}"),
    );
    story.publish(
        5,
        &Status {
            files: vec![("rollout.yaml", rollout)],
            ..status(&story.first, &[("0.100", "edge-a", "")])
        },
    );
    let plan = (1, "<!-- rendezvip plan of . -->\n1 VIP moves".to_owned());
    *runner.data.lock().unwrap() = Data {
        merges: vec![story.first.clone(), held.clone()],
        comments: vec![plan.clone()],
        ..Data::default()
    };
    let (done, said) = runner.job(&story, "push");
    assert!(done, "{said}");
    runner.shows(&held, &["pending"], "the commit is held");

    let missed = story.merge(10, "addresses: [10.99.0.100], prefer: [edge-b, edge-a]");
    let invalid = story.merge(20, "addresses: [10.99.0.300]");
    runner.data.lock().unwrap().merges.extend([missed.clone(), invalid.clone()]);
    story.publish(7_200, &status(&missed, &[("0.100", "edge-b", "")]));
    let (done, said) = runner.job(&story, "schedule");
    assert!(done, "{said}");
    let failure = if kind == Kind::GitLab { "failed" } else { "failure" };
    runner.shows(&held, &["pending", "success"], "1 VIP moved, as planned");
    runner.shows(&missed, &["success"], "1 VIP moved, as planned");
    runner.shows(&invalid, &[failure], "the commit is invalid");
    let (done, said) = runner.job(&story, "push");
    assert!(!done && said.contains("comment unchanged"), "{said}");

    // A push without a pull request gets only a status, and a token that cannot set it fails the
    // job.
    let pushed = story.merge(8_000, "addresses: [10.99.0.100], prefer: [edge-b]");
    story.publish(8_005, &status(&pushed, &[("0.100", "edge-b", "")]));
    runner.data.lock().unwrap().refuses_statuses = true;
    let (done, said) = runner.job(&story, "push");
    assert!(!done && said.contains("the token has no permission"), "{said}");
    assert!(
        said.contains("rendezvip report: ") && said.contains(&invalid[..12]),
        "the job ended early: {said}"
    );
    runner.data.lock().unwrap().refuses_statuses = false;
    assert!(runner.job(&story, "push").0);
    let data = runner.data.lock().unwrap();
    assert_eq!(data.statuses[&pushed].0, ["success"]);
    assert_eq!(
        (data.comments.len(), &data.comments[0], data.statuses.get(&story.first)),
        (4, &plan, None)
    );
}

/// A fast-forward merge keeps the date of a commit that was written long ago.
#[test]
fn old_commit_is_not_overdue_at_its_push() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let (story, runner) = (Story::new(LONG_AGO), Runner::new(Kind::Gitea));
    let commit = story.merge(0, "addresses: [10.99.0.101]");
    runner.data.lock().unwrap().merges.push(commit.clone());
    let (done, said) = runner.job(&story, "push");
    assert!(done, "{said}");
    runner.shows(&commit, &["pending"], "have not loaded the commit yet");
    runner.job(&story, "schedule");
    runner.shows(&commit, &["pending", "failure"], "the commit is overdue");
}

#[test]
fn results_come_back_on_github() {
    results_come_back(Kind::GitHub);
}

#[test]
fn results_come_back_on_gitea() {
    results_come_back(Kind::Gitea);
}

#[test]
fn results_come_back_on_gitlab() {
    results_come_back(Kind::GitLab);
}

/// A merge takes the address that an open pull request adds, and the next merge frees it.
#[test]
fn open_request_follows_its_target() {
    let Some(_) = needs::program("python3", "python3") else { return };
    for kind in [Kind::GitHub, Kind::Gitea, Kind::GitLab] {
        let story = Story::today();
        let runner = Runner::new(kind);
        git(story.dir(), &["branch", "change", "main"]);
        story.write("dns.yaml", &document("VipPool", "dns", "spec: {addresses: [10.99.0.120]}"));
        let head = story.commit(0, "change");
        std::fs::remove_file(story.dir().join("dns.yaml")).unwrap();
        let requests = if kind == Kind::GitLab { "merge-requests" } else { "pull" };
        git(story.dir(), &["update-ref", &format!("refs/{requests}/{OPEN}/head"), &head]);
        runner.data.lock().unwrap().open = Some(head.clone());

        let failure = if kind == Kind::GitLab { "failed" } else { "failure" };
        let taken = "addresses: [10.99.0.100, 10.99.0.120]";
        for (web, state, part) in
            [(taken, failure, "RV0214"), (super::WEB, "success", "1 VIP is added")]
        {
            story.merge(10, web);
            let (_, said) = runner.job(&story, "push");
            let data = runner.data.lock().unwrap();
            assert!(
                matches!(&data.comments[..], [(OPEN, body)] if body.contains(part)),
                "{kind:?}: {said}"
            );
            assert_eq!(data.statuses[&head].0.last().unwrap(), state, "{kind:?}: {said}");
        }
    }
}

/// Opens the pull request `number` with one file, and returns its head.
fn propose(story: &Story, kind: Kind, number: usize, path: &str, text: &str) -> String {
    let branch = format!("change-{number}");
    git(story.dir(), &["branch", &branch, "main"]);
    story.write(path, text);
    let head = story.commit(0, &branch);
    git(story.dir(), &["reset", "-q", "--hard", "main"]);
    let requests = if kind == Kind::GitLab { "merge-requests" } else { "pull" };
    git(story.dir(), &["update-ref", &format!("refs/{requests}/{number}/head"), &head]);
    head
}

/// Other teams share the repository. Their open requests and their merges cost no call.
#[test]
fn other_teams_are_left_alone() {
    let Some(_) = needs::program("python3", "python3") else { return };
    for kind in [Kind::GitHub, Kind::Gitea, Kind::GitLab] {
        let (story, runner) = (Story::today(), Runner::new(kind));
        let dns = document("VipPool", "dns", "spec: {addresses: [10.99.0.120]}");
        let open = Some(propose(&story, kind, OPEN, "dns.yaml", &dns));
        let other = |number| propose(&story, kind, number, "app/main.py", &format!("{number}"));
        let others = vec![other(OPEN + 1), other(OPEN + 2)];
        let merged = story.merge(10, "addresses: [10.99.0.100], prefer: [edge-b]");
        story.publish(15, &status(&merged, &[("0.100", "edge-b", "")]));
        let merges = vec![story.first.clone(), merged.clone()];
        *runner.data.lock().unwrap() = Data { merges, open, others, ..Data::default() };
        let (done, said) = runner.job(&story, "push");
        assert!(done, "{said}");
        let mut data = runner.data.lock().unwrap();
        let commented: Vec<usize> = data.comments.iter().map(|(number, _)| *number).collect();
        assert_eq!(commented, [1, OPEN], "{kind:?}: {said}");
        let is_for_other = |call: &String| call.split('/').any(|part| ["71", "72"].contains(&part));
        assert!(!data.calls.iter().any(is_for_other), "{:#?}", data.calls);

        data.statuses.insert(merged, (vec!["success".to_owned()], String::new()));
        data.calls.clear();
        story.write("README.md", "Ask the network team.");
        let unrelated = story.commit(20, "main");
        data.merges.push(unrelated.clone());
        drop(data);
        let (done, said) = runner.job(&story, "push");
        let calls = &runner.data.lock().unwrap().calls;
        let is_lookup = |call: &String| call.starts_with("GET") && call.contains("/commits/");
        assert!(done && calls.iter().all(is_lookup), "{kind:?}: {calls:#?}\n{said}");
        assert!(!calls.iter().any(|call| call.contains(&unrelated)), "{calls:#?}");
    }
}

/// A rebase ends with a commit that changes only a text. Then another team's merge cancels its job.
#[test]
fn other_commits_hide_no_change() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let (story, runner) = (Story::new(LONG_AGO), Runner::new(Kind::Gitea));
    add_scripts(story.dir());
    story.merge(0, "addresses: [10.99.0.100], prefer: [edge-b]");
    story.write("README.md", "edge-b serves the shop.");
    let rebased = story.commit(0, "main");
    story.write("app/main.py", "print()");
    let unrelated = story.commit(1, "main");
    story.publish(5, &status(&unrelated, &[("0.100", "edge-b", "")]));
    runner.data.lock().unwrap().merges = vec![story.first.clone(), rebased.clone(), unrelated];
    let (done, said) = runner.job(&story, "push");
    assert!(done, "{said}");
    runner.shows(&rebased, &["success"], "1 VIP moved");
    assert_eq!(runner.data.lock().unwrap().comments.len(), 1, "{said}");
}
