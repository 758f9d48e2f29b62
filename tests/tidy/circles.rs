//! Files import each other in no circle of more than two.
//!
//! A folder's own file and the files inside it are one unit, so imports between them do not count.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use crate::{crates, none, sources};

pub(crate) type Module = Vec<String>;

/// The paths that a `use` declaration names: `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn paths(tree: &str) -> Vec<String> {
    let (mut prefixes, mut current, mut all) = (vec![String::new()], String::new(), Vec::new());
    for sign in tree.chars().chain([',']) {
        let prefix = prefixes.last().cloned().unwrap_or_default();
        match sign {
            '{' => prefixes.push(prefix + std::mem::take(&mut current).trim()),
            ',' | '}' => {
                all.extend(
                    std::mem::take(&mut current)
                        .split_whitespace()
                        .next()
                        .map(|last| prefix + last),
                );
                prefixes.truncate(prefixes.len() - usize::from(sign == '}'));
            }
            _ => current.push(sign),
        }
    }
    all
}

/// The file that a path in the module `from` leads to.
fn target(from: &Module, path: &str, files: &BTreeMap<Module, String>) -> Module {
    let mut module = from.clone();
    for part in path.split("::") {
        match part {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            _ if files.contains_key(&[&module[..], &[part.to_owned()]].concat()) => {
                module.push(part.to_owned())
            }
            _ => break,
        }
    }
    module
}

/// The files that each file imports from, apart from its own parents and children.
pub(crate) fn imports(files: &BTreeMap<Module, String>) -> BTreeMap<&Module, BTreeSet<Module>> {
    let path =
        Regex::new(r"(?m)^[^/\n]*?\b((?:crate|super)::(?:\w+::)*(?:\{[^;]*\}|\w+))").unwrap();
    let mut imports = BTreeMap::new();
    for (from, code) in files {
        let named = path.captures_iter(code).flat_map(|found| paths(&found[1]));
        let targets = named
            .map(|path| target(from, &path, files))
            .filter(|to| !from.starts_with(to) && !to.starts_with(from));
        imports.insert(from, targets.collect());
    }
    imports
}

/// The code of each file of a crate, without its unit tests.
pub(crate) fn code_of(src: &str) -> BTreeMap<Module, String> {
    let mut files = BTreeMap::new();
    for file in sources(src) {
        let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        files.insert(module(&file.path[src.len()..]), code.to_owned());
    }
    files
}

/// The groups of more than two files in which each reaches all others by imports.
fn circles(files: &BTreeMap<Module, String>) -> BTreeSet<String> {
    let imports = imports(files);
    let reached = |from: &Module| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![from.clone()]);
        while let Some(one) = next.pop() {
            next.extend(imports[&one].iter().filter(|to| seen.insert((*to).clone())).cloned());
        }
        seen
    };
    let reached: BTreeMap<&Module, BTreeSet<Module>> =
        files.keys().map(|from| (from, reached(from))).collect();
    let circle = |from: &Module| -> Vec<String> {
        reached[from]
            .iter()
            .filter(|to| reached[to].contains(from))
            .map(|to| to.join("/"))
            .collect()
    };
    files
        .keys()
        .map(circle)
        .filter(|circle| circle.len() > 2)
        .map(|circle| circle.join(", "))
        .collect()
}

pub(crate) fn module(path: &str) -> Module {
    let parts = path.trim_end_matches(".rs").split('/');
    parts.filter(|part| !["mod", "lib", "main"].contains(part)).map(str::to_owned).collect()
}

#[test]
fn no_circle_has_three_files() {
    for name in crates() {
        let src = format!("reconciler/{name}/src/");
        none(&circles(&code_of(&src)).into_iter().collect::<Vec<_>>(), "circles of imports");
    }
}

/// A circle can also lead into a directory through one file, and out of it through another.
#[test]
fn manifest_directories_form_no_circle() {
    let files = code_of("reconciler/manifest/src/");
    let mut directories: BTreeMap<Module, String> = BTreeMap::new();
    for (file, targets) in imports(&files) {
        let Some(name) = file.first() else { continue };
        let code = directories.entry(vec![name.clone()]).or_default();
        for target in targets {
            *code += &format!("use crate::{};\n", target[0]);
        }
    }
    none(&circles(&directories).into_iter().collect::<Vec<_>>(), "circles of imports");
}

/// The commands that read a status use the plan, so the plan must not use them.
#[test]
fn command_groups_form_no_circle() {
    let order = ["shared", "anywhere", "workstation", "observe", "operate"];
    let rank = |module: &Module| order.iter().position(|group| module[0] == *group);
    let files = code_of("reconciler/cli/src/");
    let mut wrong = Vec::new();
    for (file, targets) in imports(&files) {
        for target in targets {
            if rank(file).zip(rank(&target)).is_some_and(|(from, to)| from < to) {
                wrong.push(format!("{} imports {}", file.join("/"), target.join("/")));
            }
        }
    }
    none(&wrong, &format!("a group may import only from those before it in {order:?}"));
}

#[test]
fn circle_of_three_is_found() {
    let found = |last: &str| {
        let files = [
            ("a/mod.rs", ""),
            ("a/b.rs", "use super::{\n    c::{X, Y},\n    Z,\n};"),
            ("a/c.rs", "fn f(_: crate::d::T) {}"),
            ("d.rs", last),
        ];
        circles(&files.into_iter().map(|(path, text)| (module(path), text.to_owned())).collect())
    };
    assert_eq!(found("use crate::a::b::T;"), BTreeSet::from(["a/b, a/c, d".to_owned()]));
    assert_eq!(found("use crate::a::c::T;\n// use crate::a::b::T;"), BTreeSet::new());
}
