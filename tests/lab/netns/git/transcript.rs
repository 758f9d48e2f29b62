//! The session in docs/internals/transcript.md, with real nodes: a change from the pull request to
//! the running cluster, and its status in git.
//!
//! Each command runs in a clone or in a shell on a node. The test compares the output with the
//! page. `INSTA_UPDATE=always` updates the page.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState};

use crate::in_a_lab;

const PATIENCE: Duration = Duration::from_secs(60);

/// The page as the session writes it.
struct Transcript {
    cluster: Cluster,
    page: String,
    /// Each commit is made a minute after the one before, so that hashes are the same in every
    /// session.
    minutes: u32,
}

impl Transcript {
    fn new() -> Self {
        let cluster = Cluster::new(&["edge-a", "edge-b", "edge-c"], Layout::default()).unwrap();
        Self { cluster, page: String::new(), minutes: 0 }
    }

    fn prose(&mut self, text: &str) {
        self.page += text.trim();
        self.page += "\n\n";
    }

    /// The output of a line in a shell in the clone.
    fn run(&mut self, line: &str) -> (Option<i32>, String) {
        if line.contains("git commit") || line.contains("git revert") {
            self.minutes += 1;
        }
        let date = format!("2026-01-05T08:{:02}:00Z", self.minutes);
        let folder = Path::new(BINARY).parent().unwrap().display().to_string();
        let path = format!("{folder}:{}", std::env::var("PATH").unwrap_or_default());
        let output = Command::new("sh")
            .args(["-c", &format!("exec 2>&1\n{line}")])
            .current_dir(self.cluster.repository.clone_dir())
            .env("PATH", path)
            .env("LC_ALL", "C")
            .env("GIT_PAGER", "cat")
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .envs([("GIT_AUTHOR_DATE", &date), ("GIT_COMMITTER_DATE", &date)])
            .output()
            .expect("a shell");
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs commands in the clone, and adds them to the page with their output.
    fn types(&mut self, lines: &[&str]) {
        self.page += "```console\n";
        for line in lines {
            let (code, said) = self.run(line);
            self.shows("$", line, code, &said);
        }
        self.page += "```\n\n";
    }

    fn shows(&mut self, prompt: &str, line: &str, code: Option<i32>, said: &str) {
        self.page += &format!("{prompt} {line}\n");
        for line in said.replace(ROOT, "/srv").lines() {
            // The age of a report differs in each session.
            match line
                .split_once("last report is ")
                .and_then(|(head, rest)| Some((head, rest.split_once(" old")?.1)))
            {
                Some((head, tail)) => self.page += &format!("{head}last report is 2s old{tail}"),
                None => self.page += line.trim_end(),
            }
            self.page.push('\n');
        }
        if code != Some(0) {
            self.page += &format!("[exit {}]\n", code.unwrap_or(-1));
        }
    }

    /// Runs a command of rendezvip on a node, and adds it to the page with its output.
    fn types_on(&mut self, node: &str, arguments: &str) {
        let words: Vec<&str> = arguments.split(' ').collect();
        let output = self.cluster.ask(node, &words).unwrap();
        let said = [output.stdout, output.stderr]
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .concat();
        self.page += "```console\n";
        self.shows(
            &format!("{node}#"),
            &format!("rendezvip {arguments}"),
            output.status.code(),
            &said,
        );
        self.page += "```\n\n";
    }

    fn writes(&self, path: &str, text: &str) {
        let path = self.cluster.repository.clone_dir().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn pool(&self, name: &str, spec: &str) {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec:\n  {spec}\n  activeActive: true\n"
        );
        self.writes(&format!("pools/{name}.yaml"), &text);
    }

    fn waits(&self, node: &str, what: &str, right: impl Fn(&Snapshot) -> bool) {
        if self.cluster.wait_status(node, PATIENCE, right).is_none() {
            let logs =
                ["edge-a", "edge-b", "edge-c"].map(|node| self.cluster.log_tail(node)).join("\n");
            panic!("{what}: {:#?}\n{logs}\n{}", self.cluster.status(node), self.page);
        }
    }

    fn head(&mut self) -> String {
        self.run("git rev-parse --short=12 HEAD").1.trim().to_owned()
    }
}

fn settled(status: &Snapshot) -> bool {
    status.members.len() == 3
        && status.members.iter().all(|member| member.state == MemberState::Alive)
        && status.vips.iter().all(|vip| vip.state == VipState::Held)
}

/// Whether the fetched status branch has each VIP on its planned node. A report from before the
/// last node joined has other owners.
fn has_planned_owners(transcript: &mut Transcript) -> bool {
    let report = transcript.run("git show origin/rendezvip/status:status/pools/web.yaml").1;
    let reported = report.lines().filter_map(|line| line.trim().strip_prefix("actual: "));
    let plan = transcript.cluster.plan().unwrap();
    reported.eq(plan.vips.iter().filter_map(|vip| vip.owner.as_deref()))
}

/// Waits until the status branch shows no difference. A move is reported a moment after it
/// happened.
fn quiet(transcript: &mut Transcript) {
    for _ in 0..120 {
        if transcript.run("rendezvip diff --repo . --fetch").0 == Some(0)
            && has_planned_owners(transcript)
        {
            return;
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    panic!(
        "the branch never says that all is well: {}",
        transcript.run("rendezvip diff --repo .").1
    );
}

fn page() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/transcript.md")
}

#[test]
#[ignore = "long: takes about 20 s"]
#[expect(clippy::too_many_lines, reason = "one story, in order")]
fn transcript_matches_a_real_session() {
    in_a_lab(|| {
        let mut transcript = Transcript::new();
        transcript.prose(
            "# A change, from branch to cluster\n\nThis is the transcript of a session with three nodes, a bare \
             repository `vips.git`, and a clone of it. A test repeats the session and compares the output, so it \
             always shows the present version.\n\n## Start",
        );
        for (path, text) in transcript.cluster.base_manifests() {
            transcript.writes(&path, &text);
        }
        transcript.pool("web", "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]");
        let hook = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../pipelines/hooks/pre-receive");
        fs::copy(hook, transcript.cluster.repository.bare().join("hooks/pre-receive")).unwrap();
        transcript
            .run("git config user.name 'A. Operator'; git config user.email operator@lab.example");
        transcript.run("git add . && git commit --quiet -m 'Nodes and a pool for the web'");
        transcript.prose(
            "The repository has the [pre-receive hook](../pipelines.md#the-pre-receive-hook), which refuses commits \
             that the nodes would refuse.",
        );
        transcript.types(&["ls *", "git push --quiet origin main"]);
        for node in ["edge-a", "edge-b", "edge-c"] {
            transcript.cluster.start(node).unwrap();
        }
        transcript.waits("edge-a", "the cluster forms", settled);
        quiet(&mut transcript);
        let first = transcript.head();
        transcript.prose(
            "Once the nodes run, they report on a separate branch. You can read it without access to the nodes.",
        );
        transcript.types(&[
            &format!("rendezvip wait --repo . --revision {first} --timeout 2m"),
            "rendezvip diff --repo .",
        ]);

        transcript.prose(
            "## A pull request\n\nThe pool gets another address, and `edge-c` needs maintenance.",
        );
        transcript.run("git checkout --quiet -b maintenance");
        transcript.pool("web", "addresses: [10.99.0.100-10.99.0.106, \"fd99::100\"]");
        let (_, node) = transcript.run("cat nodes/edge-c.yaml");
        transcript.writes("nodes/edge-c.yaml", &node.replace("7847\"}", "7847\", cordon: true}"));
        transcript.run("git add .");
        transcript.types(&[
            "git commit --quiet -m 'Drain edge-c; one more address'",
            "git diff --unified=0 main | grep '^[-+]'",
        ]);
        transcript.prose("The pipeline adds this comment to the pull request:");
        let (code, plan) = transcript.run("rendezvip plan . --base main --format markdown");
        assert_eq!(code, Some(0), "{plan}");
        for line in plan.lines() {
            transcript.page += format!("> {line}").trim_end();
            transcript.page.push('\n');
        }
        transcript.page.push('\n');
        transcript.prose(
            "What happens if `edge-a` fails as well? This plan compares with the running cluster, and assumes that \
             `edge-a` is dead:",
        );
        transcript.types(&["rendezvip plan . --running --live edge-b,edge-c --moves-only"]);

        transcript.prose(
            "## After the merge\n\nThe hook prints the plan again. Then the pipeline waits until the cluster runs \
             the commit.",
        );
        transcript.run("git checkout --quiet main && git merge --quiet --ff-only maintenance");
        transcript.types(&["git push --quiet origin main"]);
        transcript.cluster.tell("edge-a", &["reconcile"]).unwrap();
        let merged = transcript.head();
        transcript.types(&[&format!("rendezvip wait --repo . --revision {merged} --timeout 2m")]);
        transcript.waits("edge-a", "the moves are over", settled);
        quiet(&mut transcript);
        transcript.prose(
            "## The status in git\n\nThe status branch contains the running revision and the folder `status/`. So a \
             diff shows only the status, with one entry for each VIP. Times and the history are left out here.",
        );
        transcript.types(&[
            "git diff --name-only main...origin/rendezvip/status -- ':!status/history'",
            "git show origin/rendezvip/status:status/pools/web.yaml | grep -v -i time | sed 's/, since: [^}]*//; /since:/d'",
        ]);

        transcript.prose(
            "## A bad commit\n\nBy mistake, the pool contains the address of `edge-a`. The hook refuses the commit.",
        );
        transcript.pool("web", "addresses: [10.99.0.100-10.99.0.106, \"fd99::100\", 10.99.0.10]");
        transcript.run("git add . && git commit --quiet -m 'One more'");
        transcript.types(&["git push --quiet origin main"]);
        transcript.prose(
            "Without the hook, the repository accepts the commit. The nodes refuse it, keep the previous one, and \
             report the reason.",
        );
        let bad = transcript.head();
        fs::rename(
            transcript.cluster.repository.bare().join("hooks/pre-receive"),
            transcript.cluster.repository.bare().join("held"),
        )
        .unwrap();
        transcript.types(&["git push --quiet origin main"]);
        fs::rename(
            transcript.cluster.repository.bare().join("held"),
            transcript.cluster.repository.bare().join("hooks/pre-receive"),
        )
        .unwrap();
        transcript.cluster.tell("edge-b", &["reconcile"]).unwrap();
        let saw = |transcript: &Transcript, node: &str, commit: &str| {
            let commit = commit.to_owned();
            transcript.waits(node, "the commit is seen", move |status| {
                status.attempted.as_ref().is_some_and(|attempted| attempted.matches(&commit))
            });
        };
        saw(&transcript, "edge-b", &bad);
        transcript.types_on("edge-b", &format!("wait --revision {bad} --timeout 2m"));
        transcript.types_on("edge-b", "diff");
        transcript.prose("A revert is an ordinary commit.");
        transcript.run("git revert --no-edit HEAD");
        transcript.types(&["git log --oneline", "git push --quiet origin main"]);
        transcript.cluster.tell("edge-b", &["reconcile"]).unwrap();
        let reverted = transcript.head();
        transcript.types(&[&format!("rendezvip wait --repo . --revision {reverted} --timeout 2m")]);

        transcript.prose(
            "## A rewritten history\n\nSomebody wants to remove the mistake from the history. That needs permission \
             in the repository, and then a decision on one node.",
        );
        transcript.run(&format!(
            "git reset --quiet --hard {merged} && git commit --quiet --allow-empty -m 'As if nothing had been'"
        ));
        transcript.types(&["git push --quiet --force origin main"]);
        transcript.run(&format!(
            "git -C {} config rendezvip.allowRewrite true",
            transcript.cluster.repository.bare().display()
        ));
        transcript.types(&[
            "git push --quiet --force origin main  # after: git config rendezvip.allowRewrite true",
        ]);
        for node in ["edge-a", "edge-b", "edge-c"] {
            transcript.cluster.tell(node, &["reconcile"]).unwrap();
        }
        let rewritten = transcript.head();
        for node in ["edge-a", "edge-b", "edge-c"] {
            saw(&transcript, node, &rewritten);
        }
        transcript.types_on("edge-c", &format!("wait --revision {rewritten} --timeout 1s"));
        transcript.prose("The command runs on one node, and the others follow.");
        transcript.types_on("edge-c", &format!("reconcile --accept-history {rewritten}"));
        transcript
            .types(&[&format!("rendezvip wait --repo . --revision {rewritten} --timeout 2m")]);
        quiet(&mut transcript);
        transcript.types(&["rendezvip diff --repo ."]);

        let page_text = format!("{}\n", transcript.page.trim_end());
        if std::env::var("INSTA_UPDATE").is_ok_and(|update| update == "always") {
            fs::write(page(), &page_text).unwrap();
        }
        let expected = fs::read_to_string(page()).unwrap_or_default();
        for (number, (shown, wanted)) in (1..).zip(page_text.lines().zip(expected.lines())) {
            assert_eq!(
                shown, wanted,
                "docs/internals/transcript.md:{number}; the whole transcript:\n{page_text}"
            );
        }
        assert_eq!(page_text.lines().count(), expected.lines().count(), "{page_text}");
    });
}
