//! The files in `pipelines/`, run as a git server and the forges run them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::home::{Home, text};
use crate::{needs, top};

/// A bare repository with the pre-receive hook, and a clone that pushes to it.
struct Forge {
    folder: TempDir,
}

impl Forge {
    fn new() -> Self {
        let forge = Self { folder: TempDir::new().expect("a scratch directory") };
        forge.git(".", &["init", "--quiet", "--bare", "--initial-branch=main", "vips.git"]);
        forge.git(".", &["clone", "--quiet", "vips.git", "work"]);
        let hook = forge.folder.path().join("vips.git/hooks/pre-receive");
        let shipped = fs::read_to_string(top().join("pipelines/hooks/pre-receive"));
        crate::executable::write(hook, shipped.expect("the hook is shipped"));
        forge.git("work", &["checkout", "--quiet", "-B", "main"]);
        for file in [
            "cluster.yaml",
            "nodes/edge-a.yaml",
            "nodes/edge-b.yaml",
            "nodes/edge-c.yaml",
            "pools/web.yaml",
        ] {
            let text = fs::read_to_string(top().join("examples/minimal-lab").join(file))
                .expect("an example");
            forge.write(file, &text);
        }
        forge
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.path("work").join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, text).expect("a file");
    }

    /// Replaces the spec of the active-active pool `web`.
    fn pool(&self, spec: &str) {
        let spec = format!("{}, activeActive: true}}", spec.strip_suffix('}').expect("a mapping"));
        let pool = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec: {spec}\n"
        );
        self.write("pools/web.yaml", &pool);
    }

    /// Runs git. Returns whether it succeeded, and its errors.
    fn git(&self, folder: &str, arguments: &[&str]) -> (bool, String) {
        let binary = Path::new(env!("CARGO_BIN_EXE_rendezvip"))
            .parent()
            .expect("a folder")
            .display()
            .to_string();
        let path = format!("{binary}:{}", std::env::var("PATH").unwrap_or_default());
        let mut git = Command::new("git");
        for (name, value) in [("user.name", "somebody"), ("user.email", "somebody@example.org")] {
            git.arg("-c").arg(format!("{name}={value}"));
        }
        let output = git
            .args(arguments)
            .current_dir(self.path(folder))
            .env("PATH", path)
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .env("LC_ALL", "C")
            .envs([
                ("GIT_AUTHOR_DATE", "2026-01-05T08:00:00Z"),
                ("GIT_COMMITTER_DATE", "2026-01-05T08:00:00Z"),
            ])
            .output()
            .expect("git runs");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn commit(&self, message: &str) {
        self.git("work", &["add", "--all"]);
        assert!(self.git("work", &["commit", "--quiet", "--message", message]).0);
    }

    /// Pushes. Returns whether the server accepted it, and the output of the hook without git's
    /// prefix and padding.
    fn push(&self, arguments: &[&str]) -> (bool, String) {
        let (done, said) = self.git("work", &[&["push", "--quiet", "origin"], arguments].concat());
        let lines = said
            .lines()
            .filter_map(|line| line.strip_prefix("remote: ").or(line.strip_prefix("remote:")));
        (done, lines.map(|line| format!("{}\n", line.trim_end())).collect())
    }

    fn head(&self) -> String {
        let output = Command::new("git")
            .args(["rev-parse", "main"])
            .current_dir(self.path("vips.git"))
            .output();
        String::from_utf8(output.expect("git runs").stdout).expect("a hash")
    }
}

#[test]
fn hook_refuses_invalid_manifests() {
    let forge = Forge::new();
    forge.commit("first");
    let (done, said) = forge.push(&["main"]);
    assert!(done, "{said}");
    insta::assert_snapshot!("hook-first", said);

    forge.pool("{addresses: [10.99.0.100-10.99.0.104, 10.99.0.10], attach: bridge}");
    forge.commit("a slip");
    let before = forge.head();
    let (done, said) = forge.push(&["main"]);
    assert!(!done && forge.head() == before, "{said}");
    insta::assert_snapshot!("hook-refuses", said);

    forge.pool("{addresses: [10.99.0.100-10.99.0.106]}");
    forge.commit("mended");
    let (done, said) = forge.push(&["main"]);
    assert!(done && forge.head() != before, "{said}");
    insta::assert_snapshot!("hook-shows-moves", said);
}

#[test]
fn hook_protects_only_the_followed_branch() {
    let forge = Forge::new();
    forge.commit("first");
    assert!(forge.push(&["main"]).0);
    forge.write("draft.yaml", "kind: VipPool\n");
    forge.commit("a draft");
    let (done, said) = forge.push(&["HEAD:draft"]);
    assert!(done && said.is_empty(), "{said}");
    let before = forge.head();
    let (done, said) = forge.push(&["--delete", "main"]);
    assert!(!done && said.contains("cannot be deleted") && forge.head() == before, "{said}");
    forge.git("work", &["checkout", "--quiet", "--orphan", "other"]);
    forge.git("work", &["rm", "--quiet", "-f", "draft.yaml"]);
    forge.commit("another beginning");
    let (done, said) = forge.push(&["--force", "other:main"]);
    assert!(!done && said.contains("rewrites main") && forge.head() == before, "{said}");
    assert!(forge.git("vips.git", &["config", "rendezvip.allowRewrite", "true"]).0);
    let (done, said) = forge.push(&["--force", "other:main"]);
    assert!(done && forge.head() != before, "{said}");
}

/// Attributes and links can change what a checkout contains. The nodes read the commit itself, and
/// so does the hook.
#[test]
fn hook_reads_the_commit_itself() {
    let forge = Forge::new();
    forge.write(".gitattributes", "pools/hidden.yaml export-ignore\n*.yaml text eol=crlf\n");
    forge.write("pools/hidden.yaml", "apiVersion: rendezvip/v1\nkind: VipPool\n");
    forge.commit("hidden from git archive");
    let (done, said) = forge.push(&["main"]);
    assert!(!done && said.contains("pools/hidden.yaml:1:1: error[RV0121]"), "{said}");
    fs::remove_file(forge.path("work/pools/hidden.yaml")).expect("it was there");
    std::os::unix::fs::symlink("../../web.yaml", forge.path("work/pools/link.yaml"))
        .expect("a link");
    forge.commit("a link");
    let (done, said) = forge.push(&["main"]);
    assert!(!done && said.contains("pools/link.yaml:1:1: error[RV0115]"), "{said}");
}

/// The comments of a pull request on a forge.
#[derive(Default)]
struct Comments {
    bodies: BTreeMap<u64, String>,
    /// Method and path of each request that changes something.
    changes: Vec<String>,
}

/// Serves the comments API for pull request 7 until the test ends.
fn serve(comments: Arc<Mutex<Comments>>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            answer(&stream, &comments);
        }
    });
    port
}

/// A request to a forge's API.
pub(crate) struct Request {
    pub method: String,
    pub path: String,
    pub body: Value,
    pub is_authorized: bool,
    /// The token, in lower case.
    pub token: String,
    is_gitlab: bool,
}

impl Request {
    pub(crate) fn read(stream: &TcpStream) -> Self {
        let mut reader = BufReader::new(stream);
        let mut first = String::new();
        let _ = reader.read_line(&mut first);
        let mut length = 0;
        let mut token = String::new();
        let mut is_gitlab = false;
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line).is_err() || line.trim().is_empty() {
                break;
            }
            let line = line.trim().to_ascii_lowercase();
            is_gitlab |= line.starts_with("private-token");
            if let Some(given) =
                line.strip_prefix("authorization: token ").or(line.strip_prefix("private-token: "))
            {
                token = given.to_owned();
            }
            length = line
                .strip_prefix("content-length: ")
                .map_or(length, |it| it.parse().expect("a number"));
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).expect("the body");
        let words: Vec<&str> = first.split(' ').collect();
        let body = serde_json::from_slice(&body).unwrap_or_default();
        let is_authorized = token == "secret" || token == "maintainer";
        Self {
            method: words[0].to_owned(),
            path: words[1].to_owned(),
            body,
            is_authorized,
            token,
            is_gitlab,
        }
    }

    pub(crate) fn reply(mut stream: &TcpStream, code: &str, answer: &Value) {
        let text = answer.to_string();
        let _ = write!(
            stream,
            "HTTP/1.1 {code}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}",
            text.len()
        );
    }
}

fn answer(stream: &TcpStream, comments: &Mutex<Comments>) {
    let request = Request::read(stream);
    let (method, path, gitlab) =
        (request.method.as_str(), request.path.as_str(), request.is_gitlab);
    let mut comments = comments.lock().expect("nobody panics with it");
    let body = request.body["body"].as_str().map(str::to_owned);
    let (code, answer) = match (request.is_authorized, method) {
        _ if request.token == "expired" => ("401 Unauthorized", json!({})),
        (false, _) => ("403 Forbidden", json!({"message": "no"})),
        (_, "GET") if path.ends_with("page=1") => {
            let name = if gitlab { "author" } else { "user" };
            // The first 40 comments are by other people.
            let author = |id: u64| json!({"id": u64::from(id < 41), "login": if id < 41 { "mallory" } else { "github-actions[bot]" }});
            let all = comments
                .bodies
                .iter()
                .map(|(id, body)| json!({"id": id, "body": body, name: author(*id)}))
                .collect();
            ("200 OK", Value::Array(all))
        }
        (_, "GET") if path == "/user" && gitlab => ("200 OK", json!({"id": 0})),
        (_, "GET") if path == "/user" => {
            ("403 Forbidden", json!({"message": "Resource not accessible by integration"}))
        }
        (_, "GET") => ("200 OK", json!([])),
        (_, _) => {
            comments.changes.push(format!("{method} {path}"));
            let given = path.rsplit('/').next().and_then(|last| last.parse().ok());
            let id = given.filter(|id| comments.bodies.contains_key(id)).unwrap_or(41);
            comments.bodies.insert(id, body.unwrap_or_default());
            ("200 OK", json!({"id": id}))
        }
    };
    Request::reply(stream, code, &answer);
}

fn comment(python: &Path, environment: &[(&str, &str)], text: &str) -> String {
    let mut child = Command::new(python)
        .arg(top().join("pipelines/comment.py"))
        .arg("vips")
        .env_clear()
        .env("PATH", std::env::var("PATH").unwrap_or_default())
        .envs(environment.iter().copied())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("python3 runs");
    child.stdin.take().expect("a pipe").write_all(text.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    format!(
        "{} {}{}",
        output.status.code().unwrap_or(-1),
        text(&output.stdout),
        text(&output.stderr)
    )
}

#[test]
fn one_comment_is_kept_up_to_date() {
    let Some(python) = needs::program("python3", "python3") else { return };
    let comment = |environment: &[(&str, &str)], text: &str| comment(&python, environment, text);
    let scratch = TempDir::new().expect("a scratch directory");
    let event = scratch.path().join("event.json");
    fs::write(&event, r#"{"pull_request": {"number": 7}}"#).expect("a file");
    for (gitlab, created, changed) in [
        (
            false,
            "POST /repos/net/vips/issues/7/comments",
            "PATCH /repos/net/vips/issues/comments/41",
        ),
        (
            true,
            "POST /projects/12/merge_requests/7/notes",
            "PUT /projects/12/merge_requests/7/notes/41",
        ),
    ] {
        let others = BTreeMap::from([
            (1, "looks good".to_owned()),
            (2, "<!-- rendezvip plan of db -->\nx".to_owned()),
            (3, "<!-- rendezvip plan of vips -->\na copied mark".to_owned()),
        ]);
        let comments =
            Arc::new(Mutex::new(Comments { bodies: others.clone(), changes: Vec::new() }));
        let api = format!("http://127.0.0.1:{}", serve(Arc::clone(&comments)));
        let environment: Vec<(&str, &str)> = if gitlab {
            vec![
                ("CI_API_V4_URL", &api),
                ("CI_PROJECT_ID", "12"),
                ("CI_MERGE_REQUEST_IID", "7"),
                ("GITLAB_TOKEN", "secret"),
            ]
        } else {
            vec![
                ("GITHUB_API_URL", &api),
                ("GITHUB_REPOSITORY", "net/vips"),
                ("GITHUB_EVENT_PATH", event.to_str().expect("UTF-8")),
                ("GITHUB_TOKEN", "secret"),
            ]
        };
        assert_eq!(comment(&environment, "2 VIPs move\n"), "0 comment written");
        assert_eq!(comment(&environment, "2 VIPs move\n"), "0 comment unchanged");
        assert_eq!(comment(&environment, "3 VIPs move\n"), "0 comment updated");
        let comments = comments.lock().expect("nobody panics with it");
        assert_eq!(comments.changes, [created, changed]);
        assert_eq!(comments.bodies[&41], "<!-- rendezvip plan of vips -->\n3 VIPs move\n");
        assert!(
            others.iter().all(|(id, body)| comments.bodies[id] == *body),
            "other people's comments stay"
        );
        drop(comments);
        let mut read_only = environment.clone();
        read_only.last_mut().expect("a token").1 = "guess";
        let refused = comment(&read_only, "4 VIPs move\n");
        assert!(
            refused.starts_with("0 comment.py: the token has no permission to comment (403"),
            "{refused}"
        );
        // Only the job of a fork may end without its comment.
        let own = scratch.path().join("own.json");
        let request =
            json!({"pull_request": {"number": 7, "head": {"repo": {"full_name": "net/vips"}}}});
        fs::write(&own, request.to_string()).expect("a file");
        read_only.extend([
            ("GITHUB_EVENT_PATH", own.to_str().expect("UTF-8")),
            ("CI_MERGE_REQUEST_PROJECT_ID", "12"),
        ]);
        assert!(comment(&read_only, "4 VIPs move\n").starts_with("1 "));
        let mut expired = environment.clone();
        expired.last_mut().expect("a token").1 = "expired";
        let refused = comment(&expired, "4 VIPs move\n");
        assert!(refused.starts_with("1 ") && refused.contains("has expired"), "{refused}");
    }
    assert!(comment(&[], "x").starts_with("1 comment.py: "));
}

/// Puts the scripts of the pipeline into a clone, with the checksum of the binary under test.
pub(crate) fn add_scripts(clone: &Path) {
    static CHECKSUM: OnceLock<String> = OnceLock::new();
    let checksum =
        CHECKSUM.get_or_init(|| Home::new().run("sha256sum <\"$(command -v rendezvip)\""));
    let directory = clone.join(".rendezvip");
    fs::create_dir_all(&directory).expect("a directory");
    fs::write(directory.join("binary.sha256"), checksum).expect("a file");
    for script in ["job.py", "comment.py"] {
        fs::copy(top().join("pipelines").join(script), directory.join(script)).expect("a script");
    }
}

impl Forge {
    /// Runs a script as GitHub does, with these variables and files for its results.
    fn run_script(&self, script: &str, variables: &[(&str, &str)]) -> (bool, String) {
        let binary = Path::new(env!("CARGO_BIN_EXE_rendezvip"))
            .parent()
            .expect("a folder")
            .display()
            .to_string();
        add_scripts(&self.path("work"));
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", script])
            .current_dir(self.path("work"))
            .env_clear()
            .envs(variables.iter().copied());
        bash.env("PATH", format!("{binary}:{}", std::env::var("PATH").unwrap_or_default()))
            .env("HOME", self.path("."));
        for (variable, file) in
            [("GITHUB_STEP_SUMMARY", "summary"), ("RUNNER_TEMP", "."), ("GITHUB_WORKSPACE", "work")]
        {
            bash.env(variable, self.path(file));
        }
        let output = bash.output().expect("bash runs");
        let text = [output.stdout, output.stderr]
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .concat();
        (output.status.success(), text)
    }
}

/// GitLab's script runs in a clone of what `init` wrote, on a runner without rendezvip.
#[test]
fn runner_gets_only_the_committed_binary() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let home = Home::new();
    // A development build has 100 MB, which git would compress for half a minute.
    home.run("git config --global core.compression 0; git config --global pack.window 0");
    home.run("git init --quiet --bare server.git");
    let printed =
        home.run("rendezvip init --nodes a=10.99.0.10 --vips 10.99.0.100 --forge gitlab --url $PWD/server.git");
    let (_, next) = printed.split_once("Next:\n").expect("the next commands");
    home.run(
        next.strip_suffix("  ansible-playbook ansible/site.yml\n")
            .expect("the playbook comes last"),
    );
    home.run("git clone --quiet --no-local --branch main server.git job");
    let kilobytes: u32 =
        home.run("du -sk --apparent-size job/.git | cut -f1").trim().parse().expect("a number");
    assert!(kilobytes < 2_000, "an ordinary clone has the binary");
    home.run(
        "cd job; echo '    - 10.99.0.101' >>pools/web.yaml; git commit --quiet -am 'Add a VIP'",
    );

    let script = commands("gitlab/templates/rendezvip/template.yml", "/rendezvip-plan/script");
    let job = || {
        let mut shell = home.shell(&format!("cd job; exec 2>&1; {script}"));
        shell.env_clear().env("PATH", needs::search_path()).env("HOME", home.path("."));
        shell
            .env("CI_PIPELINE_SOURCE", "merge_request_event")
            .env("CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "main");
        text(&shell.output().expect("a shell runs").stdout)
    };
    let said = job();
    assert!(said.contains("fetched the binary") && said.contains("1 VIP is added"), "{said}");

    let reference = format!("refs/rendezvip/{}", &home.read("job/.rendezvip/binary.sha256")[..64]);
    home.run(&format!(
        "cd server.git; git update-ref {reference} $(git commit-tree -m other main:pools)"
    ));
    let said = job();
    assert!(
        said.contains("does not match .rendezvip/binary.sha256") && !said.contains("VIP"),
        "{said}"
    );
    home.run(&format!("git -C server.git update-ref -d {reference}"));
    let said = job();
    assert!(said.contains("cannot fetch the binary") && said.contains("init --update"), "{said}");
}

/// The text of a step or a list of commands in a pipeline's file.
pub(crate) fn commands(file: &str, pointer: &str) -> String {
    let text = fs::read_to_string(top().join("pipelines").join(file)).expect("a pipeline");
    let last: Value =
        serde_yaml::from_str(text.rsplit("\n---\n").next().expect("a document")).expect("YAML");
    match last.pointer(pointer).expect("a script") {
        Value::Array(lines) => {
            lines.iter().map(|line| format!("{}\n", line.as_str().expect("a command"))).collect()
        }
        script => script.as_str().expect("a script").to_owned(),
    }
}

/// The fork's branch lacks a commit that the project has, and the merge request contains it.
#[test]
fn gitlab_fork_is_compared_with_the_project() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let forge = Forge::new();
    forge.pool("{addresses: [10.99.0.100-10.99.0.103]}");
    forge.commit("first");
    assert!(forge.push(&["main"]).0);
    forge.git(".", &["clone", "--quiet", "--bare", "vips.git", "fork.git"]);
    forge.pool("{addresses: [10.99.0.100-10.99.0.101]}");
    forge.commit("two VIPs less");
    assert!(forge.push(&["main"]).0);
    forge.pool("{addresses: [10.99.0.100-10.99.0.101, 10.99.0.110]}");
    forge.commit("the merge request");
    let fork = forge.path("fork.git").display().to_string();
    forge.git("work", &["remote", "set-url", "origin", &fork]);
    let variables = [
        ("DIR", "."),
        ("CI_PIPELINE_SOURCE", "merge_request_event"),
        ("CI_REPOSITORY_URL", fork.as_str()),
        ("CI_PROJECT_PATH", "fork"),
        ("CI_MERGE_REQUEST_PROJECT_PATH", "vips"),
        ("CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "main"),
    ];
    let script = commands("gitlab/templates/rendezvip/template.yml", "/rendezvip-plan/script");
    let (done, said) = forge.run_script(&script, &variables);
    assert!(done && said.contains("### rendezvip plan: 1 VIP is added\n"), "{said}");
}

#[test]
fn job_fails_until_a_risk_is_accepted() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let forge = Forge::new();
    forge.commit("first");
    assert!(forge.push(&["main"]).0);
    forge.pool("{addresses: [10.99.0.100-10.99.0.105], attach: none}");
    forge.commit("a risk");
    let variables = [
        ("CI_PIPELINE_SOURCE", "merge_request_event"),
        ("CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "main"),
    ];
    let script = commands("gitlab/templates/rendezvip/template.yml", "/rendezvip-plan/script");
    let (done, said) = forge.run_script(&script, &variables);
    assert!(!done && said.contains("Accept-Risk: untried web"), "{said}");
    forge.git("work", &["commit", "--allow-empty", "-m", "Accept-Risk: untried web"]);
    let (done, said) = forge.run_script(&script, &variables);
    assert!(done && said.contains("Accepted risk"), "{said}");
}

#[test]
fn gitea_comments_on_an_invalid_commit() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let forge = Forge::new();
    forge.commit("first");
    assert!(forge.push(&["main"]).0);
    let comments = Arc::new(Mutex::new(Comments::default()));
    let api = format!("http://127.0.0.1:{}", serve(Arc::clone(&comments)));
    fs::write(forge.path("event.json"), r#"{"pull_request": {"number": 7}}"#).expect("a file");
    let event = forge.path("event.json").display().to_string();
    let variables = [
        ("GITHUB_BASE_REF", "main"),
        ("GITHUB_API_URL", api.as_str()),
        ("GITHUB_REPOSITORY", "net/vips"),
        ("GITHUB_EVENT_PATH", event.as_str()),
        ("GITHUB_TOKEN", "secret"),
    ];
    let script = commands("gitea/workflow.yaml", "/jobs/plan/steps/1/run");
    for (spec, is_valid, wanted) in [
        ("{addresses: [10.99.0.100-10.99.0.108]}", true, "are added"),
        ("{addresses: [10.99.0.300]}", false, "error"),
    ] {
        forge.pool(spec);
        forge.commit("a change");
        let (done, said) = forge.run_script(&script, &variables);
        let body = comments.lock().expect("nobody panics with it").bodies[&41].clone();
        assert!(
            done == is_valid && body.contains(wanted) && body.contains("For commit `"),
            "{body}\n{said}"
        );
    }
}

/// A repository with the manifests in `vips/`, whose `main` has the scripts of the pipeline.
struct SharedRepository {
    forge: Forge,
    comments: Arc<Mutex<Comments>>,
    api: String,
}

impl SharedRepository {
    fn new() -> Self {
        let forge = Forge::new();
        fs::write(forge.path("event.json"), r#"{"pull_request": {"number": 7}}"#).expect("a file");
        let layout = "mkdir vips; mv cluster.yaml nodes pools vips";
        assert!(forge.run_script(layout, &[]).0);
        forge.commit("first");
        // The hook expects the manifests at the top.
        fs::remove_file(forge.path("vips.git/hooks/pre-receive")).expect("the hook");
        assert!(forge.push(&["main"]).0);
        let comments = Arc::new(Mutex::new(Comments::default()));
        let api = format!("http://127.0.0.1:{}", serve(Arc::clone(&comments)));
        Self { forge, comments, api }
    }

    /// Runs the plan job for a pull request whose one commit has the changes of a shell script.
    /// Returns whether the check passes, and the comment.
    fn propose(&self, changes: &str, token: &str) -> (bool, Option<String>) {
        self.forge.git("work", &["reset", "--quiet", "--hard", "origin/main"]);
        assert!(self.forge.run_script(changes, &[]).0, "{changes}");
        self.forge.commit("a change");
        let variables = [
            ("DIR", "vips"),
            ("GITHUB_BASE_REF", "main"),
            ("GITHUB_API_URL", self.api.as_str()),
            ("GITHUB_REPOSITORY", "net/vips"),
            ("GITHUB_EVENT_PATH", "../event.json"),
            ("GITHUB_TOKEN", token),
        ];
        let script = commands("github/workflow.yaml", "/jobs/plan/steps/1/run");
        let (done, said) = self.forge.run_script(&script, &variables);
        println!("{changes}\n{said}");
        (done, self.comments.lock().expect("nobody panics with it").bodies.get(&41).cloned())
    }
}

#[test]
fn unrelated_request_passes_in_silence() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let repository = SharedRepository::new();
    let unrelated =
        "echo 'See rendezvip/status.' >vips/README.md; echo 'a: rendezvip/b' >vips/a.yml";
    assert_eq!(repository.propose(unrelated, "secret"), (true, None));
    assert_eq!(repository.propose(unrelated, "expired"), (true, None));

    // Somebody has merged an invalid commit, which is not this request's fault.
    assert!(!repository.propose("echo 'spec: 7' >>vips/pools/web.yaml", "secret").0);
    assert!(repository.forge.push(&["main"]).0);
    let (done, comment) = repository.propose(unrelated, "secret");
    assert!(done && comment.expect("the earlier comment").contains("neither manifests"));
}

#[test]
fn indirect_changes_are_planned() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let repository = SharedRepository::new();
    for (changes, passes) in [
        ("touch vips/pools/.rendezvipignore", false),
        ("git mv vips/pools/web.yaml vips/pools/web.ymal", false),
        ("ln -s nowhere vips/pools/dns.yaml", false),
        ("echo '{apiVersion: rendevip/v1, kind: VipPool}' >vips/pools/dns.yaml", false),
        ("echo '404: Not Found' >vips/pools/web.yaml", false),
        ("echo 'addresses: [10.99.0.53]' >vips/dns.yaml", true),
        ("mkdir vips/status; echo 'a: b' >vips/status/cluster.yaml", true),
        ("echo '# The shop.' >>vips/pools/web.yaml", true),
        ("echo 'run: .rendezvip/job.py' >.gitlab-ci.yml", true),
        ("echo >.rendezvip/ansible.cfg", true),
        (
            "git -c user.name=a -c user.email=a@b commit --allow-empty -m x -m 'Rendezvip-Scribe: a'
             mkdir vips/status; echo >vips/status/SUMMARY.md",
            true,
        ),
    ] {
        repository.comments.lock().expect("nobody panics with it").bodies.clear();
        let (done, comment) = repository.propose(changes, "secret");
        assert!(done == passes && comment.is_some(), "{changes}: {done} {comment:?}");
    }
}

/// In a container job the checkout belongs to another user, and git refuses to read it without
/// `safe.directory`.
#[test]
fn merge_queue_works_in_a_container() {
    let Some(_) = needs::program("python3", "python3") else { return };
    let forge = Forge::new();
    forge.commit("first");
    assert!(forge.push(&["main"]).0);
    forge.pool("{addresses: [10.99.0.100-10.99.0.108]}");
    forge.commit("a change");
    // Only the server's own repository is safe already.
    fs::write(
        forge.path("gitconfig"),
        format!("[safe]\ndirectory = {}\n", forge.path("vips.git").display()),
    )
    .expect("a file");
    let config = forge.path("gitconfig").display().to_string();
    fs::write(forge.path("event.json"), r#"{"merge_group": {"base_ref": "refs/heads/main"}}"#)
        .expect("a file");
    let variables = [
        ("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1"),
        ("GIT_CONFIG_SYSTEM", config.as_str()),
        ("GITHUB_EVENT_NAME", "merge_group"),
        ("GITHUB_EVENT_PATH", "../event.json"),
    ];
    let (done, said) =
        forge.run_script(&commands("github/workflow.yaml", "/jobs/plan/steps/1/run"), &variables);
    assert!(done, "{said}");
    assert!(
        fs::read_to_string(forge.path("summary")).expect("a plan").contains("10.99.0.108"),
        "{said}"
    );
}
