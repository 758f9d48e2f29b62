//! Reads the sections and examples of docs/errors.md, for the tests that run them.
//!
//! A fenced block whose info string begins with `yaml` or `sh` is an example. The next block of
//! `text` is its expected output.

use std::path::{Path, PathBuf};

/// One error: `## RVnnnn: title`.
#[derive(Debug, Default)]
pub struct Section {
    pub heading: String,
    /// Info string and text of each fenced block.
    blocks: Vec<(String, String)>,
}

/// An example with its expected output.
#[derive(Debug)]
pub struct Example {
    pub heading: String,
    pub kind: String,
    pub input: String,
    pub output: String,
}

impl Section {
    /// The stable code.
    pub fn code(&self) -> &str {
        self.heading.split(':').next().unwrap_or_default()
    }

    /// The examples. Each needs an expected output.
    pub fn examples(&self) -> Vec<Example> {
        let is_example = |kind: &str| kind.starts_with("yaml") || kind.starts_with("sh");
        let inputs = self.blocks.iter().enumerate().filter(|(_, (kind, _))| is_example(kind));
        let example = |(at, (kind, input)): (usize, &(String, String))| {
            let output = self.blocks.get(at + 1).filter(|(kind, _)| kind == "text");
            let (_, output) =
                output.unwrap_or_else(|| panic!("{}: the output follows the input", self.heading));
            assert!(
                output.contains(self.code()),
                "{}: the example shows another code",
                self.heading
            );
            let [heading, kind, input, output] =
                [&self.heading, kind, input, output].map(Clone::clone);
            Example { heading, kind, input, output }
        };
        inputs.map(example).collect()
    }
}

fn page() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/errors.md")
}

/// Compares the output of examples with the page. `INSTA_UPDATE=always` updates the page instead of
/// failing.
pub fn compare(printed: &[(Example, String)]) {
    let wrong: Vec<_> =
        printed.iter().filter(|(example, found)| *found != example.output).collect();
    if !wrong.is_empty() && std::env::var("INSTA_UPDATE").is_ok_and(|update| update == "always") {
        let mut text = std::fs::read_to_string(page()).expect("docs/errors.md");
        for (example, found) in wrong {
            let blocks = |output: &str| format!("{}```\n```text\n{output}```\n", example.input);
            text = text.replacen(&blocks(&example.output), &blocks(found), 1);
        }
        std::fs::write(page(), text).expect("docs/errors.md is written");
        return;
    }
    let wrong: Vec<String> =
        wrong.iter().map(|(example, found)| format!("## {}\n{found}", example.heading)).collect();
    assert!(wrong.is_empty(), "docs/errors.md shows something else than\n{}", wrong.join("\n"));
}

/// The sections of docs/errors.md, in its order.
pub fn sections() -> Vec<Section> {
    let manual = std::fs::read_to_string(page()).expect("docs/errors.md");
    let mut sections: Vec<Section> = Vec::new();
    let mut fence: Option<(String, String)> = None;
    for line in manual.lines() {
        match (&mut fence, line.strip_prefix("```")) {
            (Some(_), Some("")) => {
                let block = fence.take().expect("it is open");
                sections.last_mut().expect("a block stands in a section").blocks.push(block);
            }
            (Some((_, text)), _) => {
                text.push_str(line);
                text.push('\n');
            }
            (None, Some(info)) => fence = Some((info.to_owned(), String::new())),
            (None, None) => {
                if let Some(heading) = line.strip_prefix("## ") {
                    sections.push(Section { heading: heading.to_owned(), ..Section::default() });
                }
            }
        }
    }
    sections
}

/// Copies a folder with all its files.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a folder");
    for entry in std::fs::read_dir(from).expect("a folder").flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("it is copied");
        }
    }
}
