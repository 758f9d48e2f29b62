//! The protocol's words stay out of the texts that operators read by default.

use regex::Regex;

use crate::{files, none, sources};

const PROTOCOL_WORDS: &str =
    r"(?i)\b(view|level|epoch|digest|incarnation|generation|lease|lapsed|scribe)s?\b";

/// Paths below `reconciler/` whose texts reach the log, `status`, `why`, `doctor` or `history`.
const SOURCES: [&str; 9] = [
    "agent/src/",
    "cli/src/operate/doctor",
    "cli/src/observe/status",
    "cli/src/observe/why",
    "cli/src/shared/status",
    "engine/src/",
    "placement/src/",
    "source/src/",
    "status/src/",
];

/// Code whose texts operators do not read by default.
const HIDDEN: [&str; 6] = [
    r"(?s)#\[cfg\(test\)\]\s*mod tests.*",
    r"(?m)^\s*//.*",
    r"(?s)\b(debug|trace|assert\w*|debug_assert\w*|unreachable)!\(.*?(\);|\x22\s*\),?)\n",
    r#"\.expect\(\s*"[^"]*""#,
    r#"'\\?"'"#,
    // The paragraph of `status --verbose`.
    r"(?s)fn protocol_details.*?\n}\n",
];

/// Metrics and recordings describe the protocol on purpose.
const EXEMPT_FILES: [&str; 2] = ["agent/src/api/metrics.rs", "engine/src/recording.rs"];

const EXEMPT_TEXTS: [&str; 4] = [
    // A trailer of status commits, for programs.
    "Rendezvip-Scribe",
    // Operators' log filters search for this phrase.
    "the lease expired",
    // A reply of an HTTP route for programs.
    "no established view",
    // The levels of `history --level`.
    "the levels are notice",
];

/// The sentences in Rust code, and the names of the fields of its log lines.
struct Texts {
    hidden: [Regex; 6],
    literal: Regex,
    placeholder: Regex,
    log_fields: Regex,
}

impl Texts {
    fn new() -> Self {
        Self {
            hidden: HIDDEN.map(|pattern| Regex::new(pattern).unwrap()),
            literal: Regex::new(r#"(?s)"(?:[^"\\]|\\.)*""#).unwrap(),
            placeholder: Regex::new(r"\{[^{} ]*\}").unwrap(),
            log_fields: Regex::new(r#"\b(?:info|warn|error)!\([^"]*"#).unwrap(),
        }
    }

    fn of(&self, code: &str) -> Vec<String> {
        let mut code = code.to_owned();
        for pattern in &self.hidden {
            code = pattern.replace_all(&code, "").into_owned();
        }
        // A single word is a key of a machine-readable format.
        let sentences = self.literal.find_iter(&code).filter(|it| it.as_str().contains(' '));
        let texts = sentences.chain(self.log_fields.find_iter(&code));
        texts.map(|text| self.placeholder.replace_all(text.as_str(), "").into_owned()).collect()
    }
}

#[test]
fn messages_have_no_protocol_words() {
    let words = Regex::new(PROTOCOL_WORDS).unwrap();
    let texts = Texts::new();
    let sample = "debug!(\"new view\");\nwarn!(epoch, \"no view\");\nformat!(\"at {level}\");";
    assert_eq!(texts.of(sample).iter().filter(|text| words.is_match(text)).count(), 2);

    let mut found = Vec::new();
    for file in sources("reconciler") {
        let path = file.path.trim_start_matches("reconciler/");
        if !SOURCES.iter().any(|start| path.starts_with(start)) || EXEMPT_FILES.contains(&path) {
            continue;
        }
        for text in texts.of(&file.text) {
            if words.is_match(&text) && !EXEMPT_TEXTS.iter().any(|exempt| text.contains(exempt)) {
                found.push(format!("{}: {text}", file.path));
            }
        }
    }
    none(&found, "use the operator's words, or the debug level");
}

#[test]
fn page_has_no_protocol_words() {
    let words = Regex::new(PROTOCOL_WORDS).unwrap();
    let code = Regex::new(r"(?m)^\s*(//|/?\*).*|\$\{[^{}]*\}").unwrap();
    let literal = Regex::new(r#""[^"\n]*"|`[^`\n]*`"#).unwrap();
    let mut found = Vec::new();
    for file in files("reconciler/agent/src/api/page") {
        let text = code.replace_all(&file.text, "");
        for text in literal.find_iter(&text).map(|it| it.as_str()) {
            if text.contains(' ') && words.is_match(text) {
                found.push(format!("{}: {text}", file.path));
            }
        }
    }
    none(&found, "use the operator's words");
}
