//! Modules: each has a header, imports point in one direction, and the core uses no IO.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use crate::{File, crates, none, read, sources};

const AGENT: &str = "reconciler/agent/src/";

/// The crates that may use IO and clocks. All others make up the core and its simulator.
const WITH_IO: [&str; 5] = ["agent", "cli", "import", "kubernetes", "lab"];

/// The agent's modules, from the top. The compiler checks only the order of crates.
fn modules_of_agent() -> Vec<String> {
    rows("docs/internals/source.md", "\n## Modules of the agent\n")
}

/// The directories and files that the table below a heading lists, in its order.
fn rows(page: &str, heading: &str) -> Vec<String> {
    let map = read(page);
    let (_, section) = map.split_once(heading).expect("the table of the modules");
    let section = section.split("\n## ").next().unwrap_or(section);
    let row = Regex::new(r"(?m)^\| `(\w+)(?:/|\.rs)` \|").unwrap();
    row.captures_iter(section).map(|row| row[1].to_owned()).collect()
}

fn module_of<'a>(file: &'a File, src: &str) -> &'a str {
    let inner = file.path.strip_prefix(src).expect("a source of the crate");
    inner.split('/').next().unwrap_or(inner).trim_end_matches(".rs")
}

/// The lines of a file without comments, numbered from 1.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().map(|(at, line)| {
        let end = if line.trim_start().starts_with("//") {
            0
        } else {
            line.find(" // ").unwrap_or(line.len())
        };
        (at + 1, &line[..end])
    })
}

#[test]
fn architecture_lists_every_crate() {
    let listed = rows("ARCHITECTURE.md", "\n## Crates\n");
    assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from_iter(crates()));
}

#[test]
fn index_lists_every_module_once() {
    let module = Regex::new(r"(?m)^(?:pub )?mod (\w+);").unwrap();
    let listed = modules_of_agent();
    let root = read(&format!("{AGENT}lib.rs"));
    // Helpers of tests follow the modules of the product.
    let product = root.split("#[cfg(test)]").next().unwrap_or_default();
    let declared: BTreeSet<String> =
        module.captures_iter(product).map(|found| found[1].to_owned()).collect();
    assert_eq!(listed.iter().cloned().collect::<BTreeSet<_>>(), declared);
    assert_eq!(listed.len(), declared.len(), "a module is listed twice: {listed:?}");
}

#[test]
fn every_module_has_a_header() {
    let all = sources("reconciler");
    let mut found = Vec::new();
    for file in &all {
        let header: String = file.text.lines().take_while(|line| line.starts_with("//!")).collect();
        if header.len() < "//! A line.".len() {
            found.push(format!("{} has no header", file.path));
        }
    }
    for file in ["tests", "bench", ".fuzz"].into_iter().flat_map(sources) {
        if !file.text.starts_with("//! ") {
            found.push(format!("{} has no header", file.path));
        }
    }
    none(&found, "modules without a header");
}

/// An import of one module by another.
struct Import {
    from: String,
    to: String,
    place: String,
}

fn imports(file: &File, src: &str, names: &[String]) -> Vec<Import> {
    static PATH: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\b(?:crate|rendezvip|((?:super::)*super))::(\w+|\{[^}]*)").unwrap()
    });
    static WORD: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?:^|[{,])\s*(\w+)").unwrap());
    let from = module_of(file, src);
    let inner = &file.path[src.len()..];
    let depth = inner.trim_end_matches("/mod.rs").split('/').count();
    let mut found = Vec::new();
    // The indentation of the inline modules that contain the current line.
    let mut inline: Vec<usize> = Vec::new();
    for (at, line) in code(&file.text) {
        let indent = line.len() - line.trim_start().len();
        let bare = line.trim_start().trim_start_matches("pub ").trim_start_matches("pub(crate) ");
        if line.trim() == "}" && inline.last() == Some(&indent) {
            inline.pop();
        }
        for hit in PATH.captures_iter(line) {
            let up = hit.get(1).map(|supers| supers.as_str().split("::").count());
            if up.is_some_and(|up| up != depth + inline.len()) {
                continue;
            }
            for target in WORD.captures_iter(&hit[2]) {
                if names.iter().any(|name| *name == target[1]) && target[1] != *from {
                    let place = format!("{}:{at}", file.path);
                    found.push(Import { from: from.to_owned(), to: target[1].to_owned(), place });
                }
            }
        }
        if bare.starts_with("mod ") && bare.ends_with('{') {
            inline.push(indent);
        }
    }
    found
}

#[test]
fn imports_point_down_the_list() {
    let mut wrong = Vec::new();
    let names = modules_of_agent();
    let rank: BTreeMap<&str, usize> =
        names.iter().enumerate().map(|(at, name)| (name.as_str(), at)).collect();
    let mut right = 0;
    for file in sources(AGENT) {
        let Some(own) = rank.get(module_of(&file, AGENT)) else { continue };
        for import in imports(&file, AGENT, &names) {
            if rank[import.to.as_str()] > *own {
                right += 1;
            } else {
                wrong.push(format!("{}: `{}` imports `{}`", import.place, import.from, import.to));
            }
        }
    }
    assert!(right > 100, "only {right} imports were found in {AGENT}");
    none(&wrong, "imports of modules that are higher in the list of docs/internals/source.md");
}

#[test]
fn all_forms_of_imports_are_found() {
    let names = ["engine", "wire", "name"].map(str::to_owned);
    let seen = |path: &str, text: &str| -> Vec<String> {
        let file = File { path: format!("{AGENT}{path}"), text: text.to_owned() };
        imports(&file, AGENT, &names).into_iter().map(|import| import.to).collect()
    };
    assert_eq!(seen("wire/arp.rs", "use crate::engine::Engine;"), ["engine"]);
    assert_eq!(seen("wire/arp.rs", "use crate::{engine::{a, b}, name};"), ["engine"]);
    assert_eq!(seen("wire/arp.rs", "use crate::{name, engine};"), ["name", "engine"]);
    assert_eq!(seen("wire/arp.rs", "fn f(_: super::super::engine::Event) {}"), ["engine"]);
    assert_eq!(seen("wire/mod.rs", "use super::engine;"), ["engine"]);
    assert_eq!(seen("wire/mod.rs", "mod tests {\n    use super::engine;\n}\n"), [""; 0]);
    assert_eq!(seen("wire/mod.rs", "mod tests {\n    use super::super::engine;\n}\n"), ["engine"]);
    assert_eq!(
        seen("wire/arp.rs", "use crate::wire::ndp; // crate::engine\n// use crate::engine;"),
        [""; 0]
    );
}

#[test]
fn core_uses_no_io_or_random_order() {
    let forbidden = Regex::new(concat!(
        r"\b(?:(?:std::time::)?(?:Instant|SystemTime|Utc|Zoned|Timestamp)::now|SystemTime|HashMap|HashSet|RandomState",
        r"|tokio|notify|git2|axum|nix|libc|socket2|netlink_\w+|getrandom|thread_rng|rand::rng|OsRng",
        r"|(?:std::)?fs::\w+|std::fs|std::env|std::process|std::os|std::io::std(?:in|out|err)|thread::(?:spawn|scope|sleep)",
        r"|(?:Udp|Unix)(?:Socket|Datagram|Stream|Listener)|Tcp(?:Stream|Listener)|from_secs_f(?:32|64))\b",
    ))
    .unwrap();
    assert!(
        forbidden.is_match("use std::collections::{BTreeMap, HashMap};")
            && forbidden.is_match("fs::read(path)")
    );
    assert!(!forbidden.is_match("now: Instant, offset::<u8>(at)"));
    let mut found = Vec::new();
    let without_io = crates().into_iter().filter(|name| !WITH_IO.contains(&name.as_str()));
    for file in without_io.flat_map(|name| sources(&format!("reconciler/{name}/src"))) {
        for (at, line) in code(&file.text) {
            if let Some(hit) = forbidden.find(line) {
                found.push(format!("{}:{at}: `{}`", file.path, hit.as_str()));
            }
        }
    }
    none(&found, "clocks, IO or a random order in the core");
}

#[test]
fn unsafe_code_stays_in_agent() {
    // `!unsafe` is a tag of Ansible.
    let word = Regex::new(r"(?:^|[^!])\bunsafe(_code)?\b").unwrap();
    let files = ["reconciler", "tests", "bench"].into_iter().flat_map(sources);
    let mut found = Vec::new();
    for file in files.filter(|file| {
        !file.path.starts_with("reconciler/agent/") && !file.path.starts_with("tests/tidy/")
    }) {
        let lines = code(&file.text).filter(|(_, line)| word.is_match(line));
        found.extend(lines.map(|(at, line)| format!("{}:{at}: {}", file.path, line.trim())));
    }
    none(&found, "unsafe code outside of `reconciler/agent/`");
}

/// A recording contains only the inputs of `step`.
#[test]
fn only_step_changes_an_engine() {
    let engine = Regex::new(r"(?ms)^impl Engine \{.*?^\}").unwrap();
    let method = Regex::new(r"(?m)^    pub (?:const )?fn (\w+)\(\s*&mut self").unwrap();
    let mut found = Vec::new();
    for file in sources("reconciler/engine/src") {
        for methods in engine.find_iter(&file.text) {
            found.extend(method.captures_iter(methods.as_str()).map(|method| method[1].to_owned()));
        }
    }
    assert_eq!(found, ["step"]);
}
