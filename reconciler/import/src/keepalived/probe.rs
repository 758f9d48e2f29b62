//! The test for a `vrrp_script` or a `vrrp_track_process`. Most scripts ask whether a process
//! lives.
//!
//! keepalived often runs scripts as root, and the daemon runs its checks as its own user. That user
//! may not send a signal to the processes of others, not even signal 0, so `killall -0` would fail
//! while the service is well.

use super::command::Command;
use crate::draft::ProbeDraft;
use crate::shell::{is_plain_name, quoted};

/// The probe that runs a command, or a built-in probe with the same result.
pub(crate) fn of(command: &Command) -> ProbeDraft {
    let words = match command {
        Command::Program(words) => words,
        Command::Shell(text) => {
            return local_port(text).map_or_else(|| shell(text), ProbeDraft::Tcp);
        }
    };
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let program = words.first().map_or("", |word| word.rsplit('/').next().unwrap_or(word));
    let process = match (program, &words[..]) {
        ("pidof", [_, process] | [_, "-x" | "-s" | "-q", process]) => Some(*process),
        // Without `-x`, pgrep also accepts a part of the name, and the check compares the whole
        // name.
        ("pgrep", [_, "-x", process]) => Some(*process),
        _ => None,
    };
    if let Some(process) = process
        && is_plain_name(process)
        && process.len() <= 15
    {
        return ProbeDraft::Process(process.to_owned());
    }
    // A check has the absolute path of its program. A shell would find it too, but `pgrep -f` would
    // then find that shell.
    let env = words.first().filter(|program| !program.starts_with('/')).map(|_| "/usr/bin/env");
    ProbeDraft::Exec(env.into_iter().chain(words).map(str::to_owned).collect())
}

/// Whether a probe does nothing but look for keepalived, and so passes only until the migration.
pub(crate) fn asks_for_keepalived(probe: &ProbeDraft) -> bool {
    const OF_LOOKING: [&str; 7] =
        ["env", "pidof", "pgrep", "systemctl", "service", "is-active", "status"];
    match probe {
        ProbeDraft::Process(name) => name == "keepalived",
        ProbeDraft::Exec(words) => {
            let names = words.iter().filter_map(|word| word.rsplit('/').next());
            let mut rest = names.filter(|it| !it.starts_with('-') && !OF_LOOKING.contains(it));
            let is_keepalived = |name: &str| name.trim_end_matches(".service") == "keepalived";
            words.len() > 1 && rest.next().is_some_and(is_keepalived) && rest.next().is_none()
        }
        ProbeDraft::Http(_) | ProbeDraft::Tcp(_) => false,
    }
}

/// The test for a number of processes with this name.
pub(crate) fn processes(name: &str, least: u16, most: Option<u16>) -> ProbeDraft {
    // The kernel keeps 15 bytes of a process's name.
    let name: String = name.chars().take(15).collect();
    let word = quoted(&name);
    match (least, most) {
        (0 | 1, None) => ProbeDraft::Process(name),
        (_, Some(0)) => shell(&format!("! pgrep -x {word}")),
        (_, None) => shell(&format!("test \"$(pgrep -cx {word})\" -ge {least}")),
        (_, Some(most)) => shell(&format!(
            "number=$(pgrep -cx {word}); test \"$number\" -ge {least} && test \"$number\" -le \
             {most}"
        )),
    }
}

/// The test with the opposite result.
pub(crate) fn negated(probe: &ProbeDraft) -> ProbeDraft {
    let text = match probe {
        ProbeDraft::Process(name) => format!("pgrep -x {}", quoted(name)),
        ProbeDraft::Tcp(address) => format!("</dev/tcp/{}", address.replace(':', "/")),
        ProbeDraft::Http(url) => format!("curl --fail --silent {}", quoted(url)),
        ProbeDraft::Exec(words) => match &words[..] {
            [shell, option, text]
                if ["/bin/sh", "/bin/bash"].contains(&shell.as_str()) && option == "-c" =>
            {
                text.clone()
            }
            words => Command::Program(words.to_vec()).text(),
        },
    };
    let is_simple = !text.starts_with('!') && !text.contains(['|', '&', ';', '(', '\n']);
    shell(&if is_simple { format!("! {text}") } else { format!("! ( {text} )") })
}

/// A command that needs a shell. Only bash knows `/dev/tcp/`.
pub(crate) fn shell(command: &str) -> ProbeDraft {
    let shell = if command.contains("/dev/tcp/") { "/bin/bash" } else { "/bin/sh" };
    ProbeDraft::Exec([shell, "-c", &hide_from_pgrep(command)].map(str::to_owned).into())
}

/// The command with `[n]ame` for `name` after `pgrep -f`, which would otherwise find the shell that
/// runs it.
fn hide_from_pgrep(command: &str) -> String {
    let mut text = String::new();
    let mut is_in_pgrep = false;
    let mut expects_pattern = false;
    for part in command.split_inclusive(char::is_whitespace) {
        let (word, space) = part.split_at(part.trim_end().len());
        let is_option = word.starts_with('-');
        if expects_pattern && !is_option && !word.contains('[') {
            text += &bracket_first_letter(word);
        } else {
            text += word;
        }
        text += space;

        let is_short_option = is_option && !word.starts_with("--");
        let asks_for_full = word == "--full" || (is_short_option && word.contains('f'));
        is_in_pgrep = word.ends_with("pgrep") || (is_in_pgrep && is_option);
        expects_pattern = is_in_pgrep && asks_for_full;
    }
    text
}

/// `name` becomes `'[n]ame'`.
fn bracket_first_letter(word: &str) -> String {
    let Some(at) = word.find(|sign: char| sign.is_ascii_alphanumeric()) else {
        return word.to_owned();
    };
    let quote = if word.contains(['\'', '"']) { "" } else { "'" };
    format!("{quote}{}[{}]{}{quote}", &word[..at], &word[at..=at], &word[at + 1..])
}

/// The command with `pidof` for `killall -0`, and `pgrep` for `pkill -0`.
pub(crate) fn without_signals(command: Command) -> Command {
    let before = command.text();
    let after = replace_signals(&before);
    if before.split_whitespace().eq(after.split_whitespace()) {
        command
    } else {
        Command::parse(&after)
    }
}

fn replace_signals(command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().collect();
    let mut output = Vec::new();
    let mut rest = &words[..];
    while let Some(first) = rest.first() {
        let (text, used) = replace_call(rest).unwrap_or_else(|| ((*first).to_owned(), 1));
        output.push(text);
        rest = &rest[used..];
    }
    output.join(" ")
}

/// If the words start with `killall -0` or `pkill -0`, returns a replacement, and the number of
/// words that it replaces.
fn replace_call(words: &[&str]) -> Option<(String, usize)> {
    let (program, arguments) = words.split_first()?;
    let mut options: Vec<&str> =
        arguments.iter().copied().take_while(|word| word.starts_with('-')).collect();
    if !options.contains(&"-0") {
        return None;
    }
    let used = 1 + options.len();
    options.retain(|option| !matches!(*option, "-0" | "-q"));

    if let Some(prefix) = before_program(program, "pkill") {
        let call = format!("{prefix}pgrep {}", options.join(" "));
        return Some((call.trim_end().to_owned(), used));
    }
    let prefix = before_program(program, "killall")?;
    // pidof lacks the other options of killall.
    if !options.is_empty() {
        return None;
    }
    let names: Vec<&str> =
        words[used..].iter().copied().take_while(|word| is_plain_name(word)).collect();
    if names.len() < 2 {
        return Some((format!("{prefix}pidof"), used));
    }
    // killall fails if one of its processes is missing, and pidof only if all are.
    Some((format!("( {prefix}pidof {} )", names.join(" && pidof ")), used + names.len()))
}

/// If a word calls `program`, returns the shell syntax before its path: `(` for `(/bin/pkill`.
fn before_program<'a>(word: &'a str, program: &str) -> Option<&'a str> {
    let before = word.strip_suffix(program)?;
    if !before.is_empty() && !before.ends_with(['/', '(', '`', '!']) {
        return None;
    }
    Some(
        before.trim_end_matches(|sign: char| sign.is_ascii_alphanumeric() || "/-_.".contains(sign)),
    )
}

/// Whether a command sends signal 0 in a way that [`without_signals`] cannot replace.
pub(crate) fn sends_signal(command: &str) -> bool {
    let words: Vec<&str> = command.split_whitespace().collect();
    words.windows(2).any(|two| {
        two[1] == "-0" && ["kill", "killall"].iter().any(|program| two[0].ends_with(program))
    })
}

/// `</dev/tcp/127.0.0.1/80` connects in bash, and in no other shell.
fn local_port(command: &str) -> Option<String> {
    let (host, port) = command
        .trim()
        .strip_prefix('<')?
        .trim_start()
        .strip_prefix("/dev/tcp/")?
        .split_once('/')?;
    let port: u16 = port.parse().ok()?;
    (host == "localhost" || host.starts_with("127.")).then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_found_without_signals() {
        for (command, wanted) in [
            ("/usr/bin/killall -0 haproxy", "pidof haproxy"),
            ("killall -q -0 nginx && killall -0 php-fpm", "pidof nginx && pidof php-fpm"),
            ("killall -0 nginx php-fpm || exit 1", "( pidof nginx && pidof php-fpm ) || exit 1"),
            ("killall -0 nginx; killall -0 php-fpm", "pidof nginx; pidof php-fpm"),
            ("(/bin/pkill -0 -x named) || exit 1", "(pgrep -x named) || exit 1"),
            ("killall -u www -0 nginx", "killall -u www -0 nginx"),
            ("/bin/check  -0", "/bin/check -0"),
            ("killall haproxy", "killall haproxy"),
        ] {
            assert_eq!(replace_signals(command), wanted);
        }
        assert!(sends_signal("kill -0 $(cat /run/haproxy.pid)") && !sends_signal("/bin/check -0"));
    }

    /// Debian's Apache runs as `apache2`, which `pgrep apache` finds.
    #[test]
    fn parts_of_names_stay_commands() {
        let process = |name: &str| ProbeDraft::Process(name.to_owned());
        let of = |text: &str| of(&without_signals(Command::parse(text)));
        assert_eq!(of("pidof apache2"), process("apache2"));
        assert_eq!(of("/usr/bin/pkill -0 -x apache2"), process("apache2"));
        let program = |words: &[&str]| {
            ProbeDraft::Exec(words.iter().map(|word| (*word).to_owned()).collect())
        };
        assert_eq!(of("/usr/bin/pgrep apache"), program(&["/usr/bin/pgrep", "apache"]));
        assert_eq!(of("pkill -0 apache"), program(&["/usr/bin/env", "pgrep", "apache"]));
    }

    /// A shell has the text that `pgrep -f` looks for in its own arguments.
    #[test]
    fn shells_do_not_find_themselves() {
        let text = |probe: ProbeDraft| match probe {
            ProbeDraft::Exec(words) => words.last().cloned(),
            _ => None,
        };
        let probe = of(&Command::parse("pgrep -f 'my app' || pgrep -af worker"));
        assert_eq!(
            text(probe.clone()).as_deref(),
            Some("pgrep -f '[m]y app' || pgrep -af '[w]orker'")
        );
        assert_eq!(
            text(negated(&probe)).as_deref(),
            Some("! ( pgrep -f '[m]y app' || pgrep -af '[w]orker' )")
        );
        let single = of(&Command::parse("pgrep -f worker"));
        assert_eq!(text(negated(&single)).as_deref(), Some("! /usr/bin/env pgrep -f '[w]orker'"));
    }
}
