//! Colours for states: green is normal, yellow changes by itself, red needs an operator.

use anstyle::{AnsiColor, Style};

use crate::terminal::Own;
use rendezvip_manifest::diagnostic::Severity;
use rendezvip_status::condition::{Condition, ConditionType, Truth};
use rendezvip_status::snapshot::{MemberState, VipState};

/// Adds colours if the field is true.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Paint(pub bool);

impl Paint {
    fn with(self, style: Style, text: &str) -> String {
        if !self.0 {
            return text.to_owned();
        }
        let [begin, end] = [format!("{style}"), format!("{style:#}")].map(|it| Self::as_own(&it));
        format!("{begin}{text}{end}")
    }

    /// Lets the escape sequences in a text pass [`terminal`](crate::terminal). The text must have
    /// no foreign ones.
    pub(crate) fn as_own(text: &str) -> String {
        text.replace('\u{1b}', &Own::Escape.to_string())
    }

    /// Normal.
    pub(crate) fn good(self, text: &str) -> String {
        self.with(AnsiColor::Green.on_default(), text)
    }

    /// Changing, without a need to act.
    pub(crate) fn fair(self, text: &str) -> String {
        self.with(AnsiColor::Yellow.on_default(), text)
    }

    /// Needs an operator.
    pub(crate) fn bad(self, text: &str) -> String {
        self.with(AnsiColor::Red.on_default(), text)
    }

    /// A headline.
    pub(crate) fn strong(self, text: &str) -> String {
        self.with(Style::new().bold(), text)
    }

    /// Line numbers and other text around the content.
    pub(crate) fn quiet(self, text: &str) -> String {
        self.with(AnsiColor::Blue.on_default(), text)
    }

    /// An error or a warning.
    pub(crate) fn severity(self, severity: Severity, text: &str) -> String {
        let colour = if severity == Severity::Error { AnsiColor::Red } else { AnsiColor::Yellow };
        self.with(colour.on_default().bold(), text)
    }

    /// A node's state.
    pub(crate) fn member(self, state: MemberState) -> String {
        let text = state.in_words();
        match state {
            MemberState::Alive => self.good(text),
            MemberState::Suspect | MemberState::Left => self.fair(text),
            MemberState::Dead => self.bad(text),
        }
    }

    /// A VIP's state.
    pub(crate) fn vip(self, state: VipState) -> String {
        let text = state.to_string();
        match state {
            VipState::Held => self.good(&text),
            VipState::Moving => self.fair(&text),
            VipState::Unowned | VipState::Conflict | VipState::Refused => self.bad(&text),
        }
    }

    /// A condition's type, in the colour of its status.
    pub(crate) fn condition(self, condition: &Condition) -> String {
        let text = format!("{:?}", condition.kind);
        let wanted = condition.kind == ConditionType::Ready;
        match condition.status {
            Truth::Unknown => self.fair(&text),
            status if (status == Truth::True) == wanted => self.good(&text),
            _ if condition.kind == ConditionType::Reconciling => self.fair(&text),
            _ => self.bad(&text),
        }
    }
}
