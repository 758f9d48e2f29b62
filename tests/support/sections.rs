//! Pairs the recipes in tests/support/error-recipes.md with their messages in docs/errors.md, for
//! the tests that run them.

use std::path::{Path, PathBuf};

const MANUAL: &str = "docs/errors.md";
const RECIPES: &str = "tests/support/error-recipes.md";

/// One error: `## RVnnnn: title`.
#[derive(Debug, Default)]
pub(crate) struct Section {
    pub heading: String,
    /// Info string and text of each fenced block.
    blocks: Vec<(String, String)>,
}

/// An example with its expected output.
#[derive(Debug)]
pub(crate) struct Example {
    pub heading: String,
    pub kind: String,
    pub input: String,
    pub output: String,
}

impl Section {
    /// The stable code.
    pub(crate) fn code(&self) -> &str {
        self.heading.split(':').next().unwrap_or_default()
    }

    /// The examples. Each needs an expected output.
    pub(crate) fn examples(&self) -> Vec<Example> {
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

fn path(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page)
}

/// Compares the output of examples with the page. `INSTA_UPDATE=always` updates the page instead of
/// failing.
pub(crate) fn compare(printed: &[(Example, String)]) {
    let wrong: Vec<_> =
        printed.iter().filter(|(example, found)| *found != example.output).collect();
    if !wrong.is_empty() && std::env::var("INSTA_UPDATE").is_ok_and(|update| update == "always") {
        let mut text = std::fs::read_to_string(path(MANUAL)).expect(MANUAL);
        for (example, found) in wrong {
            let block = |output: &str| format!("```text\n{output}```\n");
            let start = text.find(&format!("## {}", example.heading)).expect("the section exists");
            let rest = text.split_off(start);
            text += &rest.replacen(&block(&example.output), &block(found), 1);
        }
        std::fs::write(path(MANUAL), text).expect("docs/errors.md is written");
        return;
    }
    let wrong: Vec<String> =
        wrong.iter().map(|(example, found)| format!("## {}\n{found}", example.heading)).collect();
    assert!(wrong.is_empty(), "docs/errors.md shows something else than\n{}", wrong.join("\n"));
}

/// The sections of docs/errors.md, in its order. The recipe of a code is its first block.
pub(crate) fn sections() -> Vec<Section> {
    let mut sections = read_sections(MANUAL);
    for section in &sections {
        assert!(
            matches!(&section.blocks[..], [(kind, _)] if kind == "text"),
            "{}: {MANUAL} needs one `text` block with the message; the recipe belongs in {RECIPES}",
            section.code()
        );
    }
    for recipe in read_sections(RECIPES) {
        let code = recipe.code();
        let Some(section) = sections.iter_mut().find(|section| section.code() == code) else {
            panic!("{RECIPES} has a recipe for {code}, but {MANUAL} has no such section");
        };
        section.blocks.splice(..0, recipe.blocks);
    }
    sections
}

fn read_sections(page: &str) -> Vec<Section> {
    let manual = std::fs::read_to_string(path(page)).expect(page);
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
pub(crate) fn copy(from: &Path, to: &Path) {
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
