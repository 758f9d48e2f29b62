//! Formats tables for a terminal in the style of `kubectl get`: no borders, two spaces between
//! columns, no trailing spaces. Also breaks sentences into lines.

// Colours have no width.
use textwrap::core::display_width as width;
use textwrap::{Options, WordSplitter};

/// Breaks a text between words, into lines of at most `columns` where its words allow.
pub fn wrap(text: &str, columns: usize) -> Vec<String> {
    let words = Vec::from_iter(text.split_whitespace()).join(" ");
    if words.is_empty() {
        return Vec::new();
    }
    let options =
        Options::new(columns).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    textwrap::wrap(&words, options).into_iter().map(String::from).collect()
}

/// The table, with `indent` before each line. Empty without rows.
pub fn columns<const N: usize>(indent: &str, header: [&str; N], rows: &[[String; N]]) -> String {
    let rows: Vec<Vec<&str>> =
        rows.iter().map(|row| row.iter().map(String::as_str).collect()).collect();
    lines(indent, &header, &rows)
}

/// Like [`columns`], but leaves out the column `optional` if all its cells are empty.
pub fn columns_but<const N: usize>(
    indent: &str,
    optional: &str,
    header: [&str; N],
    rows: &[[String; N]],
) -> String {
    let is_used =
        |at: &usize| header[*at] != optional || rows.iter().any(|row| !row[*at].is_empty());
    let used: Vec<usize> = (0..N).filter(is_used).collect();
    let header: Vec<&str> = used.iter().map(|at| header[*at]).collect();
    let rows: Vec<Vec<&str>> =
        rows.iter().map(|row| used.iter().map(|at| row[*at].as_str()).collect()).collect();
    lines(indent, &header, &rows)
}

fn lines(indent: &str, header: &[&str], rows: &[Vec<&str>]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut widths: Vec<usize> = header.iter().map(|text| width(text)).collect();
    for row in rows {
        for (widest, text) in widths.iter_mut().zip(row) {
            *widest = (*widest).max(width(text));
        }
    }
    let mut lines = String::new();
    for row in std::iter::once(header).chain(rows.iter().map(Vec::as_slice)) {
        lines.push_str(indent);
        for (at, (text, widest)) in row.iter().zip(&widths).enumerate() {
            lines.push_str(text);
            if row[at + 1..].iter().any(|text| !text.is_empty()) {
                lines.extend(std::iter::repeat_n(' ', widest - width(text) + 2));
            }
        }
        lines.push('\n');
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_have_no_width() {
        let rows = [["\u{1b}[32mheld\u{1b}[0m".into(), "m".into()], ["unowned".into(), "m".into()]];
        let text = columns("", ["STATE", "X"], &rows);
        assert_eq!(
            text.replace("\u{1b}[32m", "").replace("\u{1b}[0m", ""),
            "STATE    X\nheld     m\nunowned  m\n"
        );
    }

    #[test]
    fn columns_are_aligned_without_trailing_spaces() {
        let rows = [
            ["10.0.0.1".into(), "édge".into(), String::new()],
            ["::".into(), String::new(), "x".into()],
        ];
        assert_eq!(
            columns("  ", ["VIP", "NODE", "WHY"], &rows),
            "  VIP       NODE  WHY\n  10.0.0.1  édge\n  ::              x\n"
        );
        assert_eq!(columns("", ["VIP"], &[]), "");
        let rows = [["10.0.0.1".into(), String::new(), "a".into()]];
        assert_eq!(
            columns_but("", "NAME", ["VIP", "NAME", "NODE"], &rows),
            "VIP       NODE\n10.0.0.1  a\n"
        );
    }
}
