//! Names and owners of VIPs, in each output that shows them.

use std::fs;
use std::path::Path;

use regex::Regex;
use tempfile::TempDir;

use crate::ask::{clone, git};
use crate::run;

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web, annotations: {team: shop, runbook: \
                    \"https://wiki.example/shop\"}}\nspec: {addresses: [10.99.0.100], description: Web shop, names: \
                    {10.99.0.100: [shop.example.com, www.example.com]}}\n";

/// A clone in which the pool and the status branch have the texts.
fn named() -> TempDir {
    let (folder, _) = clone();
    let dir = folder.path();
    git(dir, &["checkout", "-q", "rendezvip/status"]);
    fs::write(dir.join("vips/web.yaml"), POOL).expect("a file");
    let path = dir.join("vips/status/pools/web.yaml");
    let status = fs::read_to_string(&path).expect("a status file");
    let texts = "status:\n  description: Web shop\n  annotations: {runbook: 'https://wiki.example/shop', team: shop}\n";
    let names = "'2026-05-04T12:00:00Z', names: [shop.example.com, www.example.com]}]";
    fs::write(path, status.replace("status:\n", texts).replace("'2026-05-04T12:00:00Z'}]", names))
        .expect("a file");
    git(dir, &["commit", "-qam", "names [skip ci]\n\nRendezvip-Scribe: edge-b\n"]);
    folder
}

/// The output without ages, which grow, and with the same gap between all columns.
fn ask(dir: &Path, arguments: &[&str]) -> String {
    let shown = run(&[arguments, &["--repo", dir.to_str().expect("a path of UTF-8")]].concat());
    let [ages, gaps] =
        [r"\b\d+d\d+h\b", r" {2,}"].map(|pattern| Regex::new(pattern).expect("a pattern"));
    gaps.replace_all(&ages.replace_all(&shown, "AGE"), "  ").into_owned()
}

#[test]
fn whoever_looks_finds_name_and_team() {
    let folder = named();
    let dir = folder.path();
    insta::assert_snapshot!("names_in_status", ask(dir, &["status"]));
    let by_name = ask(dir, &["why", "Shop.example.com."]);
    insta::assert_snapshot!("names_in_why", by_name);
    assert_eq!(by_name, ask(dir, &["why", "10.99.0.100"]));
    let why = ask(dir, &["why", "www.example.com", "--format", "json"]);
    let why: serde_json::Value =
        serde_json::from_str(why.lines().nth(2).expect("a line")).expect("JSON");
    assert_eq!(
        (&why["names"][0], &why["annotations"]["team"]),
        (&"shop.example.com".into(), &"shop".into())
    );
    let history = ask(dir, &["history"]);
    assert!(
        history.contains("edge-b took 10.99.0.100 (shop.example.com) of web from edge-a"),
        "{history}"
    );
    let unknown = ask(dir, &["why", "mail.example.com"]);
    assert!(
        unknown.starts_with("exit: 1") && unknown.contains("no VIP has the name mail.example.com"),
        "{unknown}"
    );
}

#[test]
fn plan_names_what_moves() {
    let folder = named();
    let dir = folder.path();
    let vips = dir.join("vips");
    let vips = vips.to_str().expect("a path of UTF-8");
    let plan = |format: &str| run(&["plan", vips, "--base", "HEAD", "--format", format]);
    let pool = |from: &str, to: &str| {
        fs::write(dir.join("vips/web.yaml"), POOL.replace(from, to)).expect("a file")
    };

    pool("Web shop", "Shop of all countries");
    let changed = plan("human");
    assert!(
        changed.contains("no VIP moves\n") && changed.contains("which moves nothing: web\n"),
        "{changed}"
    );

    let owner = if plan("json").contains("\"owner\":\"edge-a\"") { "edge-b" } else { "edge-a" };
    pool("spec: {", &format!("spec: {{prefer: [{owner}], "));
    for format in ["human", "markdown", "json"] {
        insta::assert_snapshot!(format!("names_in_plan-{format}"), plan(format));
    }
}

/// No output gives a text of people a meaning of its own.
#[test]
fn hostile_texts_stay_text() {
    let folder = named();
    let vips = folder.path().join("vips");
    let vips = vips.to_str().expect("a path of UTF-8");
    for text in [
        "<img src=x>",
        "| a |",
        "=1+1",
        "`reboot`",
        "$(reboot)",
        "[a](http://b)",
        "a # b ; c",
        "%s{{x}}\\n",
    ] {
        let quoted = serde_json::to_string(text).expect("JSON");
        let pool =
            POOL.replace("Web shop", &quoted).replace("team: shop", &format!("team: {quoted}"));
        fs::write(folder.path().join("vips/web.yaml"), pool.replace("10.99.0.100", "10.99.0.101"))
            .expect("a file");
        let plan = |format: &str| run(&["plan", vips, "--base", "HEAD", "--format", format]);
        assert!(
            plan("human")
                .contains(&format!("{text} (runbook: https://wiki.example/shop, team: {text})")),
            "{text}"
        );
        let comment = plan("markdown");
        let shown = comment.lines().find(|line| line.starts_with("- web: ")).expect(&comment);
        for special in ["<img", "|", "`", "[a]("] {
            assert!(!shown.replace(&format!("\\{special}"), "").contains(special), "{shown}");
        }
        let shown = plan("json");
        let json = shown
            .split("-----\n")
            .nth(1)
            .and_then(|json| json.split("\n-----").next())
            .expect(&shown);
        let json: serde_json::Value = serde_json::from_str(json).expect("JSON");
        assert_eq!(json["pools"][0]["description"], text);
        // In files for a server, everything from people is a comment, and each line begins with a
        // name or an address.
        for (into, comment) in [("hosts", "\t# web: "), ("zone", "\t; web: ")] {
            let shown = run(&["export", into, vips]);
            let lines = shown.lines().skip(2).take_while(|line| !line.starts_with("-----"));
            let mut count = 0;
            for line in lines {
                let (record, said) = line.split_once(comment).expect(&shown);
                let is_plain = record
                    .chars()
                    .all(|sign| sign.is_ascii_alphanumeric() || ".- \t".contains(sign));
                assert!(is_plain && said == text, "{shown}");
                count += 1;
            }
            assert!(count > 0, "{shown}");
        }
    }
}
