//! Markdown in which the texts of people stay text: no HTML, image, link, mention or quick action
//! comes from them.
//!
//! In: templates from the source code, and values for them. Out: [`Markdown`]. Not here: the pages
//! (`status::files`, `cli`).
//!
//! Only a template has markup, and it must be a literal. Everything that can be displayed is
//! escaped on its way in.

use std::fmt::Display;

use rendezvip_manifest::about::About;
use rendezvip_manifest::diagnostic::printable;

/// A space without width. Forges find mentions and issue numbers after they have removed
/// backslashes.
const APART: &str = "&#8203;";

/// GitHub-flavoured Markdown. It does not implement `Display`, which would escape it a second time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Markdown(String);

/// A value for a template.
pub trait Part {
    /// Appends the value.
    fn add_to(&self, page: &mut Markdown);
}

impl<T: Display> Part for T {
    fn add_to(&self, page: &mut Markdown) {
        page.add_text(&self.to_string());
    }
}

impl Part for Markdown {
    fn add_to(&self, page: &mut Markdown) {
        page.0 += &self.0;
    }
}

impl Markdown {
    /// The template with a part in place of each `{}`.
    pub fn new(template: &'static str, parts: &[&dyn Part]) -> Self {
        let mut page = Self::default();
        page.add(template, parts);
        page
    }

    /// Appends the template with a part in place of each `{}`.
    pub fn add(&mut self, template: &'static str, parts: &[&dyn Part]) {
        assert_eq!(template.matches("{}").count(), parts.len(), "{template}");
        let mut parts = parts.iter();
        for markup in template.split("{}") {
            self.0 += markup;
            if let Some(part) = parts.next() {
                part.add_to(self);
            }
        }
    }

    /// A code span. A text that could end the span or a table's cell is escaped instead.
    pub fn code(text: impl Display) -> Self {
        let mut page = Self::default();
        page.add_code(&text.to_string());
        page
    }

    /// A message of this program, with code spans for what it has between backticks.
    pub fn sentence(text: &str) -> Self {
        let mut page = Self::default();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('`')
            && let Some((code, after)) = after.split_once('`')
        {
            page.add_text(before);
            page.add_code(code);
            rest = after;
        }
        page.add_text(rest);
        page
    }

    /// `Web shop (runbook: <https://…>, team: shop)`. Only a value that is a whole address of the
    /// web becomes a link.
    pub fn about(about: &About) -> Self {
        Self(about.in_words(|value| {
            if is_url(value) { format!("<{value}>") } else { Self::new("{}", &[&value]).0 }
        }))
    }

    /// A link, or the text alone if `url` is no address of the web.
    pub fn link(text: impl Display, url: &str) -> Self {
        if is_url(url) {
            Self::new("[{}](<{}>)", &[&text, &Self(url.to_owned())])
        } else {
            Self::new("{}", &[&text])
        }
    }

    /// A label in a diagram, where a backslash would show. Only the characters of names remain.
    pub(crate) fn diagram_label(text: impl Display) -> Self {
        let mut label = text.to_string();
        label.retain(|sign| sign.is_ascii_alphanumeric() || " -.".contains(sign));
        Self(label)
    }

    /// The size of the page in bytes.
    pub(crate) fn size(&self) -> usize {
        self.0.len()
    }

    /// The page.
    pub fn into_string(self) -> String {
        self.0
    }

    fn add_code(&mut self, text: &str) {
        if text.trim().is_empty() || text.contains(['`', '|', '<']) || self.0.ends_with('`') {
            return self.add_text(text);
        }
        self.0 += &format!("`{}`", in_one_line(text));
    }

    fn add_text(&mut self, text: &str) {
        let text = in_one_line(text);
        let line = self.0.rsplit('\n').next().unwrap_or_default();
        let begins_block = matches!(line, "" | "- ");
        let text = if begins_block { text.trim_start() } else { &text };
        for (at, sign) in text.char_indices() {
            let before = &text[..at];
            let after = &text[at + sign.len_utf8()..];
            let is_markup = match sign {
                '\\' | '`' | '*' | '_' | '[' | ']' | '>' | '|' | '#' | '&' | '~' | '$' => true,
                // Lists, headings, and GitLab's quick actions and front matter.
                '-' | '+' | '=' | '/' | ';' => begins_block && at == 0,
                // A bare address becomes a link, and swallows a backslash at its end.
                ':' => after.starts_with("//") || begins_block && at == 0,
                '.' if before
                    .get(at.saturating_sub(3)..)
                    .is_some_and(|end| end.eq_ignore_ascii_case("www")) =>
                {
                    true
                }
                '.' | ')' => {
                    let ends_word = after.is_empty() || after.starts_with(' ');
                    begins_block && ends_word && before.bytes().all(|byte| byte.is_ascii_digit())
                }
                _ => false,
            };

            match sign {
                '<' => self.0 += "&lt;",
                _ if is_markup => self.0.extend(['\\', sign]),
                _ => self.0.push(sign),
            }
            if begins_reference(before, sign, after) {
                self.0 += APART;
            }
        }
    }
}

/// Whether a forge takes `sign` for the start of a mention, of a link to an issue or a merge
/// request, or of an emoji.
fn begins_reference(before: &str, sign: char, after: &str) -> bool {
    let follows_word = before.ends_with(|sign: char| sign.is_ascii_alphanumeric());
    let precedes_digit = after.starts_with(|sign: char| sign.is_ascii_digit());
    match sign {
        '@' => !follows_word,
        '#' | '!' => precedes_digit,
        '-' if precedes_digit => {
            let word = before.rsplit(|sign: char| !sign.is_ascii_alphanumeric()).next();
            word.is_some_and(|word| word.eq_ignore_ascii_case("gh"))
        }
        ':' => {
            let Some((code, _)) = after.split_once(':') else { return false };
            let is_code = !code.is_empty()
                && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_+-".contains(&byte));
            // Addresses, times and places in files must remain fit for copying.
            let is_number = precedes_digit || code.bytes().all(|byte| byte.is_ascii_hexdigit());
            let continues_value = is_number && (follows_word || before.ends_with(':'));
            is_code && !continues_value
        }
        _ => false,
    }
}

fn is_url(text: &str) -> bool {
    let is_plain = text.bytes().all(|b| b.is_ascii_graphic() && !b"<>|\\`".contains(&b));
    is_plain && ["https://", "http://"].iter().any(|scheme| text.starts_with(scheme))
}

fn in_one_line(text: &str) -> String {
    printable(&text.replace(['\n', '\r', '\t'], " ")).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_text_and_links_work() {
        let annotations = [
            ("runbook", "https://wiki.example/a_b"),
            ("team", "<img src=x> | @all"),
            ("x", "https://a.example/<b>"),
        ];
        let annotations = annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let shown = Markdown::about(&About { description: "*Shop*\n# x".to_owned(), annotations });
        assert_eq!(
            shown.0,
            r"\*Shop\* \# x (runbook: <https://wiki.example/a_b>, team: &lt;img src=x\> \| @&#8203;all, x: https\://a.example/&lt;b\>)"
        );
    }

    #[test]
    fn references_and_emojis_stay_text() {
        assert_eq!(
            Markdown::sentence("see GH-1 !2 :x: :+1:").0.replace(APART, "^"),
            "see GH-^1 !^2 :^x: :^+1:"
        );
        let plain = "fd99:a:b::1:2 at 12:00:00Z: high-1 in a.yaml:1:2: done!";
        assert_eq!(Markdown::sentence(plain).0, plain);
    }

    #[test]
    fn text_begins_no_block() {
        for (text, shown) in [
            ("~~~", r"\~\~\~"),
            ("    /close", r"\/close"),
            ("1. x", r"1\. x"),
            ("10.99.0.1", "10.99.0.1"),
        ] {
            assert_eq!(Markdown::new("- {}", &[&text]).0, format!("- {shown}"));
        }
    }

    #[test]
    fn backticks_end_no_code_span() {
        assert_eq!(Markdown::code("a`![x](y)").0, r"a\`!\[x\](y)");
        assert_eq!(
            Markdown::sentence("key `a`![x](y)` in `b_c`").0,
            r"key `a`!\[x\](y)` in `b\_c\`"
        );
        assert_eq!(Markdown::sentence("`a``b` at main@sha1").0, "`a`b at main@sha1");
    }
}
