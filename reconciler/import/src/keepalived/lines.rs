//! The lines of keepalived.conf as one host sees them, after includes, conditions, definitions and
//! sequences.
//!
//! The rules are those of keepalived.conf(5). `!` and `#` begin a comment, except in double quotes.
//! `$NAME=value` defines `$NAME` and `${NAME}`, which are replaced where they are used. A value
//! that is continued over several lines stands for these lines. A line that begins with `@id`
//! (`@^id`) applies only (not) to the host that runs with that `config-id`, by default its host
//! name. `~SEQ` and `~LST` repeat the rest of a line.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use super::files::{self, Files, HOME};
use rendezvip_manifest::tree;

/// Maximum depth of included files, and of definitions within definitions.
const DEPTH: usize = 32;
/// Maximum length of a line. It bounds definitions that refer to themselves or to each other.
const LONGEST: usize = 1 << 16;
/// Maximum number of lines. A repository holds fewer VIPs than this.
const LINES: usize = 200_000;
/// Maximum number of included files. `include *` may include the file that it is in.
const FILES: usize = 1_000;

/// Quotation marks of word processors and web pages.
const TYPOGRAPHIC: [char; 5] = ['“', '”', '„', '‘', '’'];

/// A line of a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Location {
    /// The file, as the user knows it.
    pub file: Arc<str>,
    /// The line, from 1.
    pub line: u32,
    /// The path of the file on its host.
    pub on_host: Arc<str>,
}

impl Location {
    /// The arguments for [`Draft::note`](crate::draft::Draft::note).
    pub(crate) fn at(&self) -> (&str, u32) {
        (&self.file, self.line)
    }
}

/// A line without comment.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// The file and the line number.
    pub place: Location,
    /// The line's text.
    pub text: String,
    /// Whether the line of the file begins with this text, so that `^` in a pattern finds it.
    pub is_flush: bool,
}

/// Reads lines as one host does.
pub(crate) struct Reader<'a> {
    files: &'a dyn Files,
    /// The folder of the file that was given.
    home: &'a Path,
    host: Option<&'a str>,
    /// Hosts that conditions name.
    pub hosts: BTreeSet<String>,
    /// Errors.
    pub problems: Vec<(Location, String)>,
    /// The lines so far.
    pub lines: Vec<Line>,
    definitions: BTreeMap<String, String>,
    /// Number of included files so far.
    included: usize,
}

/// Where a line comes from.
#[derive(Clone, Copy)]
struct Origin<'a> {
    place: &'a Location,
    path: &'a Path,
    /// The line as the file has it. Empty if it continues in the next one.
    raw: &'a str,
    depth: usize,
}

impl<'a> Reader<'a> {
    /// A reader for a host. `home` is the folder of the file that the user gave.
    pub(crate) fn new(files: &'a dyn Files, home: &'a Path, host: Option<&'a str>) -> Self {
        let mut definitions: BTreeMap<String, String> = [("_HASH", "#"), ("_BANG", "!")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        definitions.extend(host.map(|host| ("_INSTANCE".to_owned(), host.to_owned())));
        Self {
            files,
            home,
            host,
            hosts: BTreeSet::new(),
            problems: Vec::new(),
            lines: Vec::new(),
            definitions,
            included: 0,
        }
    }

    /// Reads the text of a file. `on_host` is its path on the host.
    pub(crate) fn file(&mut self, path: &Path, on_host: &Path, text: &str, depth: usize) {
        let file: Arc<str> = path.display().to_string().into();
        let folder = on_host.parent().unwrap_or(on_host).display().to_string();
        let on_host: Arc<str> = on_host.display().to_string().into();
        let outer = self.definitions.insert("_PWD".to_owned(), folder);
        let mut pending: Option<(Location, String)> = None;
        for (line, raw) in (1..).zip(tree::lines(text)) {
            let (text, is_continued) = without_comment(raw);
            let raw = if pending.is_some() { "" } else { raw };
            let (place, text) = match pending.take() {
                Some((place, before)) => {
                    // The lines of a definition stay lines.
                    let joint =
                        if definition(after_condition(&before)).is_some() { "\n" } else { " " };
                    (place, before + joint + &text)
                }
                None => (Location { file: file.clone(), line, on_host: on_host.clone() }, text),
            };
            if is_continued {
                pending = Some((place, text));
            } else {
                self.line(Origin { place: &place, path, raw, depth }, text);
            }
        }
        if let Some((place, text)) = pending {
            self.line(Origin { place: &place, path, raw: "", depth }, text);
        }
        self.definitions.extend(outer.map(|folder| ("_PWD".to_owned(), folder)));
    }

    /// Expands a line. The value of a definition may contain further conditions and definitions.
    fn line(&mut self, from: Origin<'_>, mut text: String) {
        if from.depth >= DEPTH || self.lines.len() >= LINES {
            let problem = if from.depth >= DEPTH {
                "files or definitions refer to each other without end".to_owned()
            } else {
                format!("more than {LINES} lines; the rest is missing")
            };
            if self.problems.last().is_none_or(|(_, last)| *last != problem) {
                self.problems.push((from.place.clone(), problem));
            }
            return;
        }
        let inner = Origin { depth: from.depth + 1, ..from };
        for _ in 0..DEPTH {
            if let Some(rest) = text.trim_start().strip_prefix('@') {
                let (condition, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
                if !self.apply_condition(condition) {
                    return;
                }
                text = rest.to_owned();
            }
            let trimmed = text.trim();
            if let Some((name, value)) = definition(trimmed) {
                self.definitions.insert(name.to_owned(), value.trim().to_owned());
                return;
            }
            if trimmed.starts_with("~SEQ") || trimmed.starts_with("~LST") {
                self.repeat(inner, trimmed);
                return;
            }
            let Some(next) = self.replaced(trimmed).filter(|next| next.len() <= LONGEST) else {
                break;
            };
            if next.contains('\n') {
                for line in next.lines() {
                    self.line(inner, line.to_owned());
                }
                return;
            }
            text = next;
        }
        self.expanded_line(from, text.trim());
    }

    /// Records the host of the condition `id` or `^id`. Returns whether the line counts.
    fn apply_condition(&mut self, condition: &str) -> bool {
        let id = condition.strip_prefix('^').unwrap_or(condition);
        self.hosts.insert(id.to_owned());
        let is_this_host = self.host == Some(id);
        if condition.starts_with('^') { !is_this_host } else { is_this_host }
    }

    /// Reads the rest of a `~SEQ` or `~LST` line once for each value.
    fn repeat(&mut self, from: Origin<'_>, text: &str) {
        let repeated =
            Repeated::read(text, |part| self.replaced(part).unwrap_or_else(|| part.to_owned()));
        let Some(Repeated { names, values, rest }) = repeated else {
            self.problems.push((from.place.clone(), format!("not a sequence or list: {text}")));
            return;
        };
        for round in values {
            self.definitions.extend(names.iter().cloned().zip(round));
            self.line(from, rest.to_owned());
        }
    }

    /// Reads a line that has no conditions or definitions left.
    fn expanded_line(&mut self, from: Origin<'_>, text: &str) {
        let include = text
            .strip_prefix("include")
            .map(|rest| rest.strip_prefix(['r', 'm', 'w', 'b', 'a']).unwrap_or(rest));
        match include.filter(|rest| rest.starts_with(char::is_whitespace)) {
            Some(pattern) => self.include(from, pattern.trim().trim_matches('"')),
            None if text.is_empty() => {}
            None => {
                if let Some(mark) = text.chars().find(|sign| TYPOGRAPHIC.contains(sign)) {
                    let message = format!(
                        "`{mark}` is an ordinary character for keepalived, not a quotation mark; \
                         write `\"` instead"
                    );
                    self.problems.push((from.place.clone(), message));
                }
                let is_flush = from.raw.starts_with(text);
                self.lines.push(Line {
                    place: from.place.clone(),
                    text: text.to_owned(),
                    is_flush,
                });
            }
        }
    }

    fn include(&mut self, from: Origin<'_>, pattern: &str) {
        let on_host =
            Path::new(&*from.place.on_host).parent().unwrap_or(Path::new("")).join(pattern);
        let pattern = from.path.parent().unwrap_or(Path::new("")).join(pattern);
        let folder = files::folder_beside(self.home, &pattern);
        let mut paths = files::beside(self.files, self.home, &pattern);
        if paths.is_empty() {
            paths = files::matching(self.files, &pattern);
            paths.retain(|path| self.files.read(path).is_ok());
            if !paths.is_empty() && pattern.is_absolute() && !self.home.starts_with(HOME) {
                let message = format!(
                    "include {}: read from this machine; if the host has others, copy them to {}",
                    pattern.display(),
                    folder.display()
                );
                self.problems.push((from.place.clone(), message));
            }
        }
        if paths.is_empty() {
            // Copies side by side would share the folder.
            let has_folder = from.depth > 0 || from.path.ends_with("keepalived.conf");
            let apart = if has_folder {
                ""
            } else {
                ", and give each host a directory, such as lb1/keepalived.conf"
            };
            let message = format!(
                "no file matches {}; copy what the host has there to {}{apart}",
                pattern.display(),
                folder.display()
            );
            self.problems.push((from.place.clone(), message));
        }
        for path in paths {
            self.included += 1;
            if self.included > FILES || self.lines.len() >= LINES {
                if self.included == FILES + 1 {
                    let message = format!("more than {FILES} included files; the rest is missing");
                    self.problems.push((from.place.clone(), message));
                }
                return;
            }
            match self.files.read(&path) {
                Ok(text) => {
                    self.file(&path, &files::on_host(&on_host, &path), &text, from.depth + 1)
                }
                Err(error) => self.problems.push((from.place.clone(), error)),
            }
        }
    }

    /// The text with the values of its definitions; none if it has no definition.
    fn replaced(&self, text: &str) -> Option<String> {
        let mut out = String::new();
        let mut rest = text;
        let mut has_changed = false;
        while let Some(at) = rest.find('$')
            && out.len() <= LONGEST
        {
            out.push_str(&rest[..at]);
            rest = &rest[at..];
            let found = reference(rest)
                .and_then(|(name, after)| Some((self.definitions.get(name)?, after)));
            match found {
                // A definition of several lines counts only at the end of a line.
                Some((value, after)) if after.is_empty() || !value.contains('\n') => {
                    out.push_str(value);
                    rest = after;
                    has_changed = true;
                }
                _ => {
                    out.push('$');
                    rest = &rest[1..];
                }
            }
        }
        has_changed.then(|| out + rest)
    }
}

/// The name that a text beginning with `$` refers to, and the text after it. Without braces, a name
/// ends before a space, `,` or `)`.
fn reference(text: &str) -> Option<(&str, &str)> {
    if let Some(inner) = text.strip_prefix("${") {
        return inner.split_once('}').filter(|(name, _)| is_name(name));
    }
    let text = text.strip_prefix('$')?;
    let end = text.find(|sign: char| !is_part_of_name(sign)).unwrap_or(text.len());
    let (name, after) = text.split_at(end);
    let ends = after.is_empty() || after.starts_with([' ', '\t', ',', ')', '\n']);
    (ends && is_name(name)).then_some((name, after))
}

fn is_part_of_name(sign: char) -> bool {
    sign.is_ascii_alphanumeric() || sign == '_'
}

fn is_name(name: &str) -> bool {
    name.chars().all(is_part_of_name) && name.starts_with(|sign: char| !sign.is_ascii_digit())
}

/// The name and the value of a definition.
fn definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.trim_start().strip_prefix('$')?.split_once('=')?;
    is_name(name).then_some((name, value))
}

fn after_condition(line: &str) -> &str {
    let line = line.trim_start();
    if line.starts_with('@') {
        line.split_once(char::is_whitespace).map_or("", |(_, rest)| rest)
    } else {
        line
    }
}

/// The line up to its comment, and whether the next one continues it.
fn without_comment(line: &str) -> (String, bool) {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut signs = line.trim().chars().peekable();
    while let Some(sign) = signs.next() {
        match sign {
            '"' => is_quoted = !is_quoted,
            '\\' => match signs.peek() {
                None => return (text.trim_end().to_owned(), true),
                Some('#' | '!') if !is_quoted => {
                    text.extend(signs.next());
                    continue;
                }
                Some(_) => {
                    text.push(sign);
                    text.extend(signs.next());
                    continue;
                }
            },
            '#' | '!' if !is_quoted => break,
            _ => {}
        }
        text.push(sign);
    }
    (text.trim_end().to_owned(), false)
}

/// `~SEQ(name, first, step, last) rest` or `~LST(name, value, …) rest`.
struct Repeated<'t> {
    names: Vec<String>,
    /// The values of the names in each repetition.
    values: Vec<Vec<String>>,
    rest: &'t str,
}

impl<'t> Repeated<'t> {
    fn read(text: &'t str, replaced: impl Fn(&str) -> String) -> Option<Self> {
        let (head, after) = text.split_once('(')?;
        let (inner, rest) = after.split_once(')')?;
        let (names, values) = match head.trim_end() {
            "~SEQ" => sequence(&replaced(inner), false)?,
            "~SEQx" => sequence(&replaced(inner), true)?,
            "~LST" => list(&replaced(inner))?,
            _ => return None,
        };
        Some(Self { names, values, rest })
    }
}

type Values = (Vec<String>, Vec<Vec<String>>);

fn sequence(text: &str, is_hexadecimal: bool) -> Option<Values> {
    let (name, numbers) = text.split_once(',')?;
    let number = |text: &str| {
        let text = text.trim();
        match text.strip_prefix("0x") {
            Some(digits) => i64::from_str_radix(digits, 16).ok(),
            None => text.parse().ok(),
        }
    };
    let numbers: Option<Vec<i64>> = numbers.split(',').map(number).collect();
    let (first, step, last) = match numbers?[..] {
        [last] if last > 0 => (1, 1, last),
        [last] => (-1, -1, last),
        [first, last] => (first, if first <= last { 1 } else { -1 }, last),
        [first, step, last] => (first, step, last),
        _ => return None,
    };
    let leads_away = (step > 0 && last < first) || (step < 0 && last > first);
    if step == 0 || leads_away {
        return None;
    }
    let all = std::iter::successors(Some(first), |number| number.checked_add(step));
    let all = all
        .take_while(|number| if step > 0 { *number <= last } else { *number >= last })
        .take(LINES);
    let shown =
        |number: i64| vec![if is_hexadecimal { format!("{number:x}") } else { number.to_string() }];
    Some((vec![name.trim().to_owned()], all.map(shown).collect()))
}

fn list(text: &str) -> Option<Values> {
    let mut groups = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (group, after) = match rest.strip_prefix('{') {
            Some(inner) => inner.split_once('}')?,
            None => rest.split_at(rest.find(',').unwrap_or(rest.len())),
        };
        groups.push(group.split(',').map(|one| one.trim().to_owned()).collect::<Vec<_>>());
        rest = after.trim_start().trim_start_matches(',').trim_start();
    }
    let mut groups = groups.into_iter();
    let names = groups.next()?;
    let values: Vec<Vec<String>> = groups
        .map(|mut values| {
            values.resize(names.len(), String::new());
            values
        })
        .collect();
    (!values.is_empty()).then_some((names, values))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nothing;

    impl Files for Nothing {
        fn read(&self, path: &Path) -> Result<String, String> {
            Err(format!("no {}", path.display()))
        }
        fn list(&self, _: &Path) -> Vec<String> {
            Vec::new()
        }
    }

    fn lines(text: &str, host: Option<&str>) -> Vec<String> {
        let mut reader = Reader::new(&Nothing, Path::new(""), host);
        reader.file(Path::new("a.conf"), Path::new(files::FILE), text, 0);
        assert_eq!(reader.problems, []);
        reader.lines.into_iter().map(|line| line.text).collect()
    }

    /// The examples of keepalived.conf(5) in other words.
    #[test]
    fn definitions_are_replaced_where_used() {
        let text = "$NET=10.7.${PART}\n$PART=3\n${NET}.9\n$PART=4\n${NET}.9 $PARTS $PART\n$UNKNOWN ${UNKNOWN}";
        assert_eq!(lines(text, None), ["10.7.3.9", "10.7.4.9 $PARTS 4", "$UNKNOWN ${UNKNOWN}"]);
    }

    #[test]
    fn conditions_apply_within_definitions() {
        let text = "$BLOCK= \\\n  vrrp_instance v${ID} { \\\n  @left priority 9 \\\n  @^left priority 8 \\\n}\n$ID=4\n$BLOCK\n$IF=@left\n$IF state MASTER";
        assert_eq!(lines(text, Some("left"))[..2], ["vrrp_instance v4 {", "priority 9"]);
        assert_eq!(lines(text, Some("right")), ["vrrp_instance v4 {", "priority 8", "}"]);
    }

    #[test]
    fn sequences_and_lists_repeat_lines() {
        assert_eq!(lines("~SEQ(N, 2, 4) 10.0.${N}.1", None), ["10.0.2.1", "10.0.3.1", "10.0.4.1"]);
        assert_eq!(
            lines("~SEQx(N, 0x10, -1, 0xe) fd00::${N}", None),
            ["fd00::10", "fd00::f", "fd00::e"]
        );
        let both = "~LST({A, B}, {1,2}, {3}) ~SEQ(C, 5, 5, 10) ${A}-${B}-${C}";
        assert_eq!(lines(both, None), ["1-2-5", "1-2-10", "3--5", "3--10"]);
    }

    #[test]
    fn comments_end_lines() {
        let text = "a \"b # c\" d!e\nf # g \\\nh \\# i";
        assert_eq!(lines(text, None), ["a \"b # c\" d", "f", "h # i"]);
    }

    /// Every file in the folder includes all of them.
    struct Mirrors;

    impl Files for Mirrors {
        fn read(&self, _: &Path) -> Result<String, String> {
            Ok("include *\n".to_owned())
        }
        fn list(&self, _: &Path) -> Vec<String> {
            ["a", "b", "c", "d"].map(str::to_owned).into()
        }
    }

    #[test]
    fn files_that_include_each_other_end() {
        let mut reader = Reader::new(&Mirrors, Path::new(""), None);
        reader.file(Path::new("a"), Path::new(files::FILE), "include *\n", 0);
        assert!(
            reader.problems.iter().any(|(_, problem)| problem.contains("included files")),
            "{:?}",
            reader.problems
        );
    }

    /// Each of these once had no end.
    #[test]
    fn circles_end() {
        for text in [
            "$A=${A} ${A}\n$A",
            "$A= \\\n  x \\\n  $A\n$A",
            "~SEQ(N, 1, 999999999) ~SEQ(M, 1, 999999999) x",
        ] {
            let mut reader = Reader::new(&Nothing, Path::new(""), None);
            reader.file(Path::new("a.conf"), Path::new(files::FILE), text, 0);
            assert!(reader.lines.len() <= LINES, "{text}");
        }
    }
}
