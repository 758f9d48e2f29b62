//! A problem in a file: its place, a message and a remedy.
//!
//! In: places and words. Out: [`Diagnostic`], with a stable [`Code`] and a one-line form for logs
//! and conditions. Not here: finding problems (the rest of `manifest`), showing the line (`cli`).

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use rendezvip_types::phrase::some;

/// A position in a file. Columns count characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The line, from 1.
    pub line: u32,
    /// The character in the line, from 1.
    pub column: u32,
}

/// A range of characters, without its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// The first character.
    pub start: Position,
    /// The character after the last one.
    pub end: Position,
}

impl Span {
    /// The beginning of a file, for problems of the file as a whole.
    pub const FIRST: Self =
        Self { start: Position { line: 1, column: 1 }, end: Position { line: 1, column: 1 } };
}

/// A span in a file, in the order of path, line and column.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The file, relative to the directory that is read.
    pub file: Arc<str>,
    /// The place in the file.
    pub span: Span,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", printable(&self.file), self.span.start.line, self.span.start.column)
    }
}

/// The effect of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The repository is refused.
    Error,
    /// The repository works, but perhaps not as intended.
    Warning,
}

impl Severity {
    /// `error` or `warning`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

/// One problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// The kind of problem; `docs/errors.md` has a section for each.
    pub code: Code,
    /// Error or warning, as the code says.
    pub severity: Severity,
    /// The place.
    pub place: Location,
    /// The problem, in one line.
    pub message: String,
    /// A note on the faulty characters, such as the place of a duplicate.
    pub label: Option<String>,
    /// The remedy.
    pub help: Option<String>,
    /// The clusters with this problem, if they share the file.
    pub clusters: Arc<Vec<Arc<str>>>,
}

impl Diagnostic {
    /// A problem at a place.
    pub fn new(code: Code, file: &Arc<str>, span: Span, message: impl Into<String>) -> Self {
        Self {
            code,
            severity: code.severity(),
            place: Location { file: file.clone(), span },
            message: message.into(),
            label: None,
            help: None,
            clusters: Arc::default(),
        }
    }

    /// Adds a note on the faulty characters.
    #[must_use]
    pub(crate) fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Adds a remedy.
    #[must_use]
    pub fn help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Whether it is an error.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// The message, with the clusters that share the file.
    pub fn headline(&self) -> Cow<'_, str> {
        const NAMED: usize = 3;
        let plural = match self.clusters.len() {
            0 => return Cow::Borrowed(&self.message),
            1 => "",
            _ => "s",
        };
        let names = some(self.clusters.iter().map(|name| printable(name)), NAMED);
        Cow::Owned(format!("{}, in cluster{plural} {names}", self.message))
    }

    /// Headline and label in one line, for formats without labels.
    pub fn full_message(&self) -> Cow<'_, str> {
        match &self.label {
            Some(label) => Cow::Owned(format!("{} ({label})", self.headline())),
            None => self.headline(),
        }
    }
}

/// Sorts findings by place, and joins those that several clusters have in a file that they share.
pub fn in_order(mut diagnostics: Vec<Diagnostic>) -> Vec<Diagnostic> {
    diagnostics.sort_by(|a, b| (&a.place, a.code, &a.message).cmp(&(&b.place, b.code, &b.message)));
    diagnostics.dedup_by(|later, first| {
        let is_same = later.clusters.is_empty() == first.clusters.is_empty()
            && (&later.place, later.code, &later.message, &later.label, &later.help)
                == (&first.place, first.code, &first.message, &first.label, &first.help);
        if is_same {
            Arc::make_mut(&mut first.clusters).extend(later.clusters.iter().cloned());
        }
        is_same
    });
    diagnostics
}

/// `pools/db.yaml:7:15: error[RV0214]: …`, in one line.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}[{}]: {}",
            self.place,
            self.severity.as_str(),
            self.code,
            self.full_message()
        )
    }
}

/// Whether a character controls a terminal or changes the writing direction.
pub fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Makes foreign text safe to print: replaces control characters and changes of the writing
/// direction.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().map(|c| if is_unprintable(c) { '\u{fffd}' } else { c }).collect())
}

/// Foreign text in backticks, safe to print and cut to a readable length.
pub fn quoted(text: &str) -> String {
    const LONGEST: usize = 60;
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => format!("`{}…`", printable(&text[..end])),
        None => format!("`{}`", printable(text)),
    }
}

/// `a`, `a or b`, `a, b or c`, each in backticks.
pub(crate) fn one_of(words: &[&str]) -> String {
    match words {
        [] => String::new(),
        [one] => format!("`{one}`"),
        [init @ .., last] => {
            format!(
                "{} or `{last}`",
                init.iter().map(|w| format!("`{w}`")).collect::<Vec<_>>().join(", ")
            )
        }
    }
}

/// The known word that a misspelt one probably means.
pub(crate) fn meant<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    // Up to three mistakes, but at most a third of the word. Long texts are not worth the
    // comparison.
    if word.len() > 64 {
        return None;
    }
    let plain = |word: &str| word.to_lowercase().replace(['_', '-'], "");
    let word = plain(word);
    known
        .iter()
        .map(|known| (strsim::osa_distance(&word, &plain(known)), *known))
        .filter(|(distance, known)| *distance <= (known.len() / 3).clamp(1, 3))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, known)| known)
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal $severity:ident $title:literal,)*) => {
        /// A stable code; `docs/errors.md` has a section for each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $(#[doc = $title] $(#[$doc])* $name,)*
        }

        impl Code {
            /// Every code, in order.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// `RV0214`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $code,)*
                }
            }

            /// The kind of problem in a few words.
            pub const fn title(self) -> &'static str {
                match self {
                    $(Self::$name => $title,)*
                }
            }

            /// Error or warning.
            pub const fn severity(self) -> Severity {
                match self {
                    $(Self::$name => Severity::$severity,)*
                }
            }
        }
    };
}

codes! {
    Syntax = "RV0101" Error "not valid YAML",
    NotText = "RV0102" Error "not UTF-8 text",
    TooBig = "RV0103" Error "input that exceeds a limit",
    Tab = "RV0104" Error "a tab",
    Anchor = "RV0105" Error "an anchor, an alias or a merge key",
    Tag = "RV0106" Error "a tag",
    DuplicateKey = "RV0107" Error "a key twice in a mapping",
    Unreadable = "RV0108" Error "a file or directory that cannot be read",
    OddKey = "RV0109" Error "a key that is not a word",
    NotAManifest = "RV0110" Error "a document that is not a manifest",
    UnknownVersion = "RV0111" Error "a version that this build does not know",
    UnknownKind = "RV0112" Error "an unknown kind",
    AgentInRepository = "RV0113" Error "a node configuration in the repository",
    NearGroup = "RV0114" Error "an apiVersion that is nearly ours",
    Link = "RV0115" Error "a symbolic link that leaves the directory",
    Overwritten = "RV0116" Error "a file that has lost its manifests",
    PassedOver = "RV0117" Warning "a manifest that is not read",
    BadInclude = "RV0118" Error "an include that cannot be used",
    UnknownKey = "RV0120" Error "an unknown key",
    MissingKey = "RV0121" Error "a key is missing",
    WrongType = "RV0122" Error "a value of the wrong type",
    UnknownWord = "RV0123" Error "a word that is not among the allowed ones",
    BadName = "RV0124" Error "not a name",
    BadLabel = "RV0125" Error "not a label",
    BadDuration = "RV0126" Error "not a duration",
    OutOfRange = "RV0127" Error "a number or duration out of bounds",
    TwiceInList = "RV0128" Error "an entry twice in a list",
    BadInterface = "RV0129" Error "not an interface name",
    BadText = "RV0130" Error "not a short text in one line",
    NoCluster = "RV0201" Error "no Cluster is declared",
    SecondCluster = "RV0202" Error "a second Cluster",
    NoNodes = "RV0203" Error "no Node is declared",
    NodeTwice = "RV0204" Error "a Node declared twice",
    PoolTwice = "RV0205" Error "a VipPool declared twice",
    NodeAddressTwice = "RV0206" Error "two Nodes with one address",
    BadNodeAddress = "RV0207" Error "not a Node's address",
    TooManyNodes = "RV0208" Error "too many nodes",
    BadAddress = "RV0210" Error "not an address, a range or a CIDR",
    HostBits = "RV0211" Error "a CIDR with host bits",
    BadRange = "RV0212" Error "a reversed range, or one across families",
    NotUnicast = "RV0213" Error "an address that cannot be a VIP",
    ClaimedTwice = "RV0214" Error "an address claimed twice",
    VipIsNode = "RV0215" Error "a VIP that is a Node's address",
    TooManyVips = "RV0216" Error "too many addresses",
    NoAddresses = "RV0217" Error "a VipPool without addresses",
    NoVipLeft = "RV0218" Error "no VIP is left",
    BadRollout = "RV0219" Error "a cluster that cannot go first",
    SelectsNobody = "RV0220" Error "a selector that selects nobody",
    PreferUndeclared = "RV0221" Error "a preferred node that is not declared",
    NamesOther = "RV0222" Error "a name for an address of another pool",
    BadSender = "RV0223" Error "a pool that cannot send as declared",
    BadAttachment = "RV0224" Error "VIPs that cannot be attached as declared",
    BadVirtualMac = "RV0225" Error "a virtual MAC address that cannot work",
    SecondInstance = "RV0226" Error "settings that contradict the kind of a pool",
    BadServices = "RV0227" Error "a pool that Services cannot use as declared",
    BadNodesFrom = "RV0228" Error "manifests that do not work with nodesFrom",
    BadBorder = "RV0229" Error "a border that cannot be used",
    BeyondBorder = "RV0230" Error "a manifest that crosses a border",
FullLayout = "RV0279" Warning "a status layout that nodes do not write",
    SplitFailback = "RV0280" Warning "a manual failback on several links",
    LinkLocalsTogether = "RV0285" Warning "link-local VIPs that share the first interface",
    TuningOff = "RV0286" Warning "a heartbeat that only turns tuning off",
    SlowFailover = "RV0287" Warning "a handover setting that delays failover",
    CheckBesideUplink = "RV0288" Warning "a check of the uplink on another interface",
    ShortHeartbeat = "RV0289" Warning "a heartbeat that is too short for the VIPs",
    NameShared = "RV0290" Warning "one name for addresses of two pools",
    NoWitness = "RV0291" Warning "two nodes and no witness",
    OneOwner = "RV0292" Warning "a VipPool that one node alone can own",
    ManyIpv6 = "RV0293" Warning "many IPv6 VIPs on an interface",
    PreferIdle = "RV0294" Warning "a preferred node that cannot own the pool",
    Skipped = "RV0295" Warning "an address that avoidBuggyIPs skips",
    ManyNeighbours = "RV0296" Warning "more VIPs on a segment than neighbours remember",
    OutsideAllow = "RV0297" Warning "a VIP that no node allows",
    Placeholder = "RV0298" Warning "a placeholder that was not replaced",
    NotAnAgentFile = "RV0501" Error "not a node configuration",
    BadSource = "RV0502" Error "a source that cannot be followed",
    BadPath = "RV0503" Error "a path that cannot be used",
    BadPrefix = "RV0504" Error "not a prefix",
    BadListen = "RV0505" Error "not an address to listen on",
    BadCheck = "RV0506" Error "a check that cannot be run",
    BadRate = "RV0507" Error "not a rate",
    BadUrl = "RV0508" Error "a URL that cannot be followed",
    VerifyIncomplete = "RV0509" Error "verification without keys",
    BadBranch = "RV0511" Error "not a branch name",
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hostile commit could otherwise write to the terminal of whoever reads the message.
    #[test]
    fn quoted_text_has_no_control_characters() {
        assert_eq!(quoted("a\u{1b}[2Jb\u{202e}c\nd"), "`a\u{fffd}[2Jb\u{fffd}c\u{fffd}d`");
        assert_eq!(quoted(&"x".repeat(100)), format!("`{}…`", "x".repeat(60)));
    }

    #[test]
    fn misspelt_word_finds_intended_one() {
        let known = ["addresses", "avoidBuggyIPs", "attach", "prefer"];
        assert_eq!(meant("adresses", &known), Some("addresses"));
        assert_eq!(meant("avoid_buggy_ips", &known), Some("avoidBuggyIPs"));
        assert_eq!(meant("preferred", &known), None);
        assert_eq!(meant("zzz", &known), None);
    }

    #[test]
    fn codes_are_sorted_and_unique() {
        assert!(Code::ALL.windows(2).all(|pair| pair[0].as_str() < pair[1].as_str()));
    }
}
