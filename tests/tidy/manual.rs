//! The documentation names all error codes, fields and metrics, and only paths, tests and sections
//! that exist.

use std::collections::BTreeSet;

use regex::Regex;

use crate::{files, none, read, sources, top};

fn codes(text: &str, pattern: &str) -> BTreeSet<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// The Rust files below these folders as one text, so that a pattern is compiled only once.
fn all_source(folders: &[&str]) -> String {
    folders.iter().copied().flat_map(sources).map(|file| file.text).collect()
}

#[test]
fn error_codes_match_the_manual() {
    let manual = codes(&read("docs/errors.md"), r"(?m)^## (RV\d{4}): ");
    let used = codes(&all_source(&["reconciler"]), r"(?-u)\b(RV\d{4})\b");
    let missing: Vec<String> =
        used.difference(&manual).map(|code| format!("{code} has no section")).collect();
    let idle: Vec<String> =
        manual.difference(&used).map(|code| format!("no message uses {code}")).collect();
    none(&[missing, idle].concat(), "docs/errors.md differs from the source");
}

/// Checks code spans that look like paths, in the pages about the source.
#[test]
fn architecture_names_existing_paths() {
    let text = [
        "ARCHITECTURE.md",
        "docs/internals/source.md",
        "docs/internals/recipes.md",
        "docs/internals/invariants.md",
        "docs/internals/evidence.md",
        "docs/internals/model.md",
        "docs/internals/simulator.md",
        "docs/internals/protocol.md",
    ]
    .map(read)
    .concat();
    let span = Regex::new(
        r"`([a-z0-9_.*/-]+(?:/|\.(?:rs|md|toml|yaml|json|txt|py))|[a-z0-9_.-]+/[a-z0-9_./-]+)`",
    )
    .unwrap();
    let mut found = Vec::new();
    let mut seen = 0;
    for path in span.captures_iter(&text).map(|span| span[1].to_owned()) {
        if path == "status/SUMMARY.md" || path == "rendezvip/status" {
            continue; // These exist on the status branch.
        }
        seen += 1;
        if !["", "reconciler/", "reconciler/agent/src/"]
            .iter()
            .any(|base| top().join(base).join(&path).exists())
        {
            found.push(path);
        }
    }
    assert!(seen > 20, "only {seen} paths were found");
    none(&found, "pages name paths that do not exist");
}

/// Each row in the table of invariants names a path or a test.
#[test]
fn invariants_name_existing_tests() {
    let text = read("docs/internals/invariants.md");
    let tests = codes(&all_source(&["reconciler", "tests"]), r"(?-u)\bfn (\w+)\(");
    let row = Regex::new(r"(?m)^\| I\d+ \|.*$").unwrap();
    let span = Regex::new(r"`(\w+_\w+_\w+)`").unwrap();
    let mut found = Vec::new();
    assert!(row.find_iter(&text).count() > 20, "the table of invariants has moved");
    for row in row.find_iter(&text) {
        let guards: Vec<String> =
            span.captures_iter(row.as_str()).map(|span| span[1].to_owned()).collect();
        if guards.is_empty() && !row.as_str().contains(".rs`") {
            found.push(format!("no test for {}", row.as_str()));
        }
        found.extend(
            guards
                .into_iter()
                .filter(|name| !tests.contains(name))
                .map(|name| format!("no test {name}")),
        );
    }
    none(&found, "invariants without a check");
}

/// Checks links to files in all Markdown files.
#[test]
fn linked_files_exist() {
    let link = Regex::new(r"\]\(([^)#:\s]+)(?:#[^)]*)?\)").unwrap();
    let mut found = Vec::new();
    for file in files("").into_iter().filter(|file| file.path.ends_with(".md")) {
        let folder = top().join(&file.path).parent().expect("a folder").to_path_buf();
        for target in link.captures_iter(&file.text).map(|link| link[1].to_owned()) {
            if !folder.join(&target).exists() {
                found.push(format!("{}: {target}", file.path));
            }
        }
    }
    none(&found, "links to files that do not exist");
}

/// The anchors of a page: its headings in the form that forges use, and explicit ones.
fn anchors(text: &str) -> BTreeSet<String> {
    let heading = |line: &str| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect::<String>()
    };
    let mut found = codes(text, r#"<a id="([^"]+)">"#);
    found.extend(text.lines().filter(|line| line.starts_with('#')).map(heading));
    found
}

/// Checks links to sections, in the same page or another.
#[test]
fn linked_sections_exist() {
    let link = Regex::new(r"\]\(([^)#:\s]*)#([^)\s]+)\)").unwrap();
    let (mut found, mut seen) = (Vec::new(), 0);
    for file in files("").into_iter().filter(|file| file.path.ends_with(".md")) {
        let folder = top().join(&file.path).parent().expect("a folder").to_path_buf();
        for link in link.captures_iter(&file.text) {
            let page =
                if link[1].is_empty() { top().join(&file.path) } else { folder.join(&link[1]) };
            let text = std::fs::read_to_string(page).unwrap_or_default();
            seen += 1;
            if !anchors(&text).contains(&link[2]) {
                found.push(format!("{}: {}#{}", file.path, &link[1], &link[2]));
            }
        }
    }
    assert!(seen > 20, "only {seen} links to sections were found");
    none(&found, "links to sections that do not exist");
}

/// Checks the links into the manual in messages, comments, field documentation and shipped files.
#[test]
fn sources_link_to_existing_sections() {
    const DIRECTORIES: [&str; 8] = [
        ".ci",
        ".github",
        "ansible",
        "examples",
        "packaging",
        "pipelines",
        "reconciler",
        "schemas",
    ];
    // This comment cites the manual of git-lfs.
    const FOREIGN_LINK: (&str, &str) = ("reconciler/manifest/src/links.rs", "spec.md");

    let path = r"(?:\bdocs|\bdoc/rendezvip)/([\w/-]+\.md(?:#[\w-]+)?)";
    // Field documentation is Markdown for the pages in `docs/`, so its links are relative.
    let field_link = r"\]\(([a-z/-]+\.md(?:#[\w-]+)?)\)";
    let (path, field_link) = (Regex::new(path).unwrap(), Regex::new(field_link).unwrap());

    let (mut found, mut seen) = (Vec::new(), 0);
    for file in DIRECTORIES.into_iter().flat_map(files) {
        let mut links: Vec<_> = path.captures_iter(&file.text).collect();
        if file.path.ends_with(".rs") {
            // Unit tests make up links.
            let code = file.text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
            links.extend(field_link.captures_iter(code));
        }
        for link in links {
            let link = &link[1];
            seen += 1;
            if !is_in_manual(link) && (file.path.as_str(), link) != FOREIGN_LINK {
                found.push(format!("{}: {link}", file.path));
            }
        }
    }
    assert!(seen > 50, "only {seen} links into the manual were found");
    none(&found, "links to pages or sections that docs/ does not have");
}

/// Whether `docs/` has the page of a link such as `faults.md#times`, and its section.
fn is_in_manual(link: &str) -> bool {
    let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
    let Ok(text) = std::fs::read_to_string(top().join("docs").join(page)) else {
        return false;
    };
    anchor.is_empty() || anchors(&text).contains(anchor)
}

/// The names of all properties in a schema.
fn properties(schema: &serde_json::Value, found: &mut BTreeSet<String>) {
    match schema {
        serde_json::Value::Object(map) => {
            for (key, value) in map {
                if key == "properties"
                    && let Some(named) = value.as_object()
                {
                    found.extend(named.keys().cloned());
                }
                properties(value, found);
            }
        }
        serde_json::Value::Array(items) => items.iter().for_each(|item| properties(item, found)),
        _ => {}
    }
}

#[test]
fn manual_explains_every_field() {
    let mut found = Vec::new();
    for (page, schemas) in [
        ("docs/node.md", &["schemas/agent.json"][..]),
        (
            "docs/repository.md",
            &["schemas/cluster.json", "schemas/node.json", "schemas/vippool.json"],
        ),
    ] {
        let text = read(page);
        let mut fields = BTreeSet::new();
        for schema in schemas {
            properties(
                &serde_json::from_str(&read(schema)).expect("a schema is JSON"),
                &mut fields,
            );
        }
        assert!(fields.len() > 15, "{page}: only {} fields were found", fields.len());
        // A field appears in a code span, alone or as part of a path.
        let spans = codes(&text, r"`([^`\n]+)`");
        let words: BTreeSet<&str> = spans
            .iter()
            .flat_map(|span| span.split(|c: char| !c.is_ascii_alphanumeric()))
            .collect();
        for field in fields.iter().filter(|field| !words.contains(field.as_str())) {
            found.push(format!("{page}: `{field}` is not explained"));
        }
    }
    none(&found, "fields that are missing in the manual");
}

#[test]
fn manual_lists_every_metric() {
    let page = read("docs/metrics.md");
    let source = read("reconciler/agent/src/api/metrics.rs");
    let names = codes(&source, r#""(rendezvip_[a-z_]+)""#);
    assert!(names.len() > 10, "{names:?}");
    let missing: Vec<String> =
        names.into_iter().filter(|name| !page.contains(name.as_str())).collect();
    none(&missing, "metrics that docs/metrics.md does not list");
}

/// The manual's index has each word that operators search for, in the row of a page that covers it.
#[test]
fn search_words_lead_to_their_page() {
    let index = read("docs/README.md");
    for (word, page) in [
        ("split brain", "faults.md"),
        ("quorum", "how-it-works.md"),
        ("rolling upgrade", "upgrade.md"),
        ("vlan", "hosts.md"),
        ("bond", "hosts.md"),
        ("vmware", "limits.md"),
        ("aws", "limits.md"),
    ] {
        let is_listed = |row: &str| {
            row.starts_with('|') && row.contains(page) && row.to_lowercase().contains(word)
        };
        assert!(index.lines().any(is_listed), "the index does not list `{word}` under {page}");
        let text = read(&format!("docs/{page}"));
        assert!(text.to_lowercase().contains(word), "{page} does not mention `{word}`");
    }
}

#[test]
fn index_links_every_page() {
    let index = read("docs/README.md");
    let files = files("docs");
    let unlinked: Vec<String> = files
        .iter()
        .filter_map(|file| file.path.strip_prefix("docs/"))
        .filter(|page| page.ends_with(".md") && !page.contains('/') && *page != "README.md")
        .filter(|page| !index.contains(&format!("]({page})")))
        .map(str::to_owned)
        .collect();
    none(&unlinked, "pages that docs/README.md does not link");
}
