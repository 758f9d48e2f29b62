//! keepalived's configuration language: words in lines, and blocks in braces.

use std::collections::BTreeSet;
use std::path::Path;

use super::files::{self, Files};
pub(crate) use super::lines::Location;
use super::lines::{Line, Reader};

/// Maximum depth of nested blocks.
const BLOCKS: usize = 32;

/// Words of a line, and the block that follows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Statement {
    /// The statement's first line.
    pub place: Location,
    /// The words. A block may have none.
    pub words: Vec<String>,
    /// The statements in braces.
    pub block: Vec<Statement>,
    /// Whether sed(1) finds exactly this block between `KEYWORD NAME ` and the next `}` at the
    /// beginning of a line.
    pub is_range: bool,
}

impl Statement {
    /// The first word.
    pub(crate) fn keyword(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// The word at a place after the keyword.
    pub(crate) fn word(&self, at: usize) -> Option<&str> {
        self.words.get(at).map(String::as_str)
    }

    /// Everything after the keyword, as a command for a shell.
    pub(crate) fn command(&self) -> String {
        match &self.words[..] {
            [_, command] => command.clone(),
            words => {
                let quoted = |word: &String| {
                    if word.contains(char::is_whitespace) {
                        format!("'{word}'")
                    } else {
                        word.clone()
                    }
                };
                words.iter().skip(1).map(quoted).collect::<Vec<_>>().join(" ")
            }
        }
    }
}

/// The configuration of one host.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// The top-level statements.
    pub statements: Vec<Statement>,
    /// Hosts that conditions name.
    pub hosts: BTreeSet<String>,
    /// Errors.
    pub problems: Vec<(Location, String)>,
}

/// Reads a file and all that it includes, as `host` does.
pub(crate) fn parse(files: &dyn Files, path: &Path, host: Option<&str>) -> Result<Tree, String> {
    let text = files.read(path)?;
    if let Some((line, mark)) = placeholder(&text) {
        return Err(format!(
            "{}:{line}: `{mark}` belongs to a template; import the files that the template makes, \
             from the hosts",
            path.display()
        ));
    }
    let mut reader = Reader::new(files, path.parent().unwrap_or(Path::new("")), host);
    reader.file(path, Path::new(files::FILE), &text, 0);
    let tokens = reader.lines.iter().flat_map(|line| {
        let of_line = words(&line.text).into_iter().chain([Token::End]);
        of_line.map(move |token| (line.place.clone(), token))
    });
    let mut problems = reader.problems.clone();
    let mut statements = block(&mut tokens.peekable(), &mut problems, 0);
    let ranges = ranges(&reader.lines);
    for statement in &mut statements {
        statement.is_range = ranges.contains(&statement.place);
    }
    Ok(Tree { statements, hosts: reader.hosts, problems })
}

/// The first lines of the blocks that end at the next `}` at the beginning of a line, and not
/// before.
fn ranges(lines: &[Line]) -> BTreeSet<&Location> {
    let mut found = BTreeSet::new();
    let mut depth = 0_usize;
    // The block that is open, unless an inner brace is at the beginning of a line.
    let mut first: Option<&Location> = None;
    for line in lines {
        let is_outside = depth == 0;
        for token in words(&line.text) {
            match token {
                Token::Open => depth += 1,
                Token::Close => depth = depth.saturating_sub(1),
                Token::Word(_) | Token::End => {}
            }
        }
        let closes = line.is_flush && line.text.starts_with('}');
        if is_outside {
            first = is_plain_opening(line).then_some(&line.place);
        } else if depth == 0 && closes && line.text == "}" {
            found.extend(first.take().filter(|first| first.file == line.place.file));
        } else if depth == 0 || closes {
            first = None;
        }
    }
    found
}

/// Whether a line is `KEYWORD NAME {` with single spaces, no indentation and no quotes.
fn is_plain_opening(line: &Line) -> bool {
    line.is_flush
        && line.text.ends_with(" {")
        && !line.text.contains("  ")
        && !line.text.contains(['"', '\'', '\t', '}'])
}

/// The first mark of a template outside of quotes: of Jinja and Go, of ERB. Quotes may hold a
/// format for another program.
fn placeholder(text: &str) -> Option<(usize, &'static str)> {
    let marks = ["{{", "{%", "<%"];
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let code = line.split(['#', '!']).next().unwrap_or(line);
        let outside = code.split('"').step_by(2);
        outside
            .flat_map(|part| marks.iter().filter(|mark| part.contains(**mark)))
            .next()
            .map(|mark| (number, *mark))
    })
}

#[derive(Debug, PartialEq)]
enum Token {
    Word(String),
    Open,
    Close,
    /// The end of a line.
    End,
}

fn words(line: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut rest = line.chars();
    while let Some(sign) = rest.next() {
        match (quote, sign) {
            // The command of a script has its own rules for this sign (`command`). A quotation mark
            // after it ends no word.
            (_, '\\') => {
                word.get_or_insert_default().extend(std::iter::once(sign).chain(rest.next()))
            }
            (Some(open), sign) if sign == open => quote = None,
            (Some(_), sign) => word.get_or_insert_default().push(sign),
            (None, '"' | '\'') => {
                quote = Some(sign);
                word.get_or_insert_default();
            }
            // A definition without a value is part of its word.
            (None, '$') if rest.as_str().starts_with('{') => {
                let name = rest.as_str().split_inclusive('}').next().unwrap_or_default();
                word.get_or_insert_default().push_str(&format!("${name}"));
                rest = rest.as_str()[name.len()..].chars();
            }
            (None, '{' | '}') => {
                tokens.extend(word.take().map(Token::Word));
                tokens.push(if sign == '{' { Token::Open } else { Token::Close });
            }
            (None, sign) if sign.is_whitespace() => tokens.extend(word.take().map(Token::Word)),
            (None, sign) => word.get_or_insert_default().push(sign),
        }
    }
    tokens.extend(word.take().map(Token::Word));
    tokens
}

fn block(
    tokens: &mut std::iter::Peekable<impl Iterator<Item = (Location, Token)>>,
    problems: &mut Vec<(Location, String)>,
    depth: usize,
) -> Vec<Statement> {
    let mut statements: Vec<Statement> = Vec::new();
    // Words of one line belong together. A block may also begin in a later line than its words.
    let mut takes_words = false;
    let mut takes_block = false;
    let mut last = None;
    while let Some((place, token)) = tokens.next() {
        match token {
            Token::Word(word) => match statements.last_mut() {
                Some(last) if takes_words => last.words.push(word),
                _ => {
                    let words = vec![word];
                    statements.push(Statement {
                        place: place.clone(),
                        words,
                        block: Vec::new(),
                        is_range: false,
                    });
                    takes_words = true;
                    takes_block = true;
                }
            },
            Token::End => takes_words = false,
            Token::Open if depth == BLOCKS => {
                problems.push((place, "too many nested blocks".to_owned()));
                return statements;
            }
            Token::Open => {
                let inner = block(tokens, problems, depth + 1);
                match statements.last_mut() {
                    Some(last) if takes_block => last.block = inner,
                    _ => {
                        let words = Vec::new();
                        statements.push(Statement {
                            place: place.clone(),
                            words,
                            block: inner,
                            is_range: false,
                        });
                    }
                }
                takes_words = false;
                takes_block = false;
            }
            Token::Close if depth > 0 => return statements,
            Token::Close => problems.push((place.clone(), "unexpected `}`".to_owned())),
        }
        last = Some(place);
    }
    // Whatever follows a missing brace belongs to the wrong block.
    if depth > 0
        && let Some(place) = last
        && !problems.iter().any(|(_, problem)| problem.starts_with(UNCLOSED))
    {
        problems.push((
            place,
            format!("{UNCLOSED} before the end of the file; look for a missing `}}`"),
        ));
    }
    statements
}

/// The start of the message about a missing brace.
const UNCLOSED: &str = "a block is not closed";
