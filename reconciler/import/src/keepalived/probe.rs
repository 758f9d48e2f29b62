//! The test for a `vrrp_script` or a `vrrp_track_process`. Most scripts ask whether a process
//! lives.
//!
//! In: the command of a script, or a process. Out: a [`ProbeDraft`]. Not here: when the test runs,
//! and what depends on it (`checks`).
//!
//! keepalived often runs scripts as root, and the daemon runs its checks as its own user. That user
//! may not send a signal to the processes of others, not even signal 0, so `killall -0` would fail
//! while the service is well.

use super::command::Command;
use crate::draft::ProbeDraft;
use crate::shell::quoted;

/// The test.
pub fn of(command: &Command) -> ProbeDraft {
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
    let plain =
        |text: &str| text.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign));
    if let Some(process) = process.filter(|process| plain(process) && process.len() <= 15) {
        return ProbeDraft::Process(process.to_owned());
    }
    // A check has the absolute path of its program. A shell would find it too, but `pgrep -f` would
    // then find that shell.
    let env = words.first().filter(|program| !program.starts_with('/')).map(|_| "/usr/bin/env");
    ProbeDraft::Exec(env.into_iter().chain(words).map(str::to_owned).collect())
}

/// The test for a number of processes with this name.
pub fn processes(name: &str, least: u16, most: Option<u16>) -> ProbeDraft {
    // The kernel keeps 15 bytes of a process's name.
    let name: String = name.chars().take(15).collect();
    let word = quoted(&name);
    match (least, most) {
        (0 | 1, None) => ProbeDraft::Process(name),
        (_, Some(0)) => shell(&format!("! pgrep -x {word}")),
        (_, None) => shell(&format!("test \"$(pgrep -cx {word})\" -ge {least}")),
        (_, Some(most)) => shell(&format!(
            "number=$(pgrep -cx {word}); test \"$number\" -ge {least} && test \"$number\" -le {most}"
        )),
    }
}

/// The test with the opposite result.
pub fn negated(probe: &ProbeDraft) -> ProbeDraft {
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
pub fn shell(command: &str) -> ProbeDraft {
    let shell = if command.contains("/dev/tcp/") { "/bin/bash" } else { "/bin/sh" };
    ProbeDraft::Exec([shell, "-c", &apart_from_itself(command)].map(str::to_owned).into())
}

/// The command with `[n]ame` for `name` after `pgrep -f`, which would otherwise find the shell that
/// runs it.
fn apart_from_itself(command: &str) -> String {
    let mut text = String::new();
    let (mut is_pgrep, mut is_full) = (false, false);
    for part in command.split_inclusive(char::is_whitespace) {
        let word = part.trim_end();
        match part.find(|sign: char| sign.is_ascii_alphanumeric()) {
            Some(at) if is_full && !word.starts_with('-') && !word.contains('[') => {
                let quote = if word.contains(['\'', '"']) { "" } else { "'" };
                let (before, name, after) = (&word[..at], &word[at..=at], &word[at + 1..]);
                text += &format!("{quote}{before}[{name}]{after}{quote}{}", &part[word.len()..]);
            }
            _ => text += part,
        }
        is_pgrep = word.ends_with("pgrep") || is_pgrep && word.starts_with('-');
        is_full = is_pgrep
            && (word == "--full"
                || !word.starts_with("--") && word.starts_with('-') && word.contains('f'));
    }
    text
}

/// The command with `pidof` for `killall -0`, and `pgrep` for `pkill -0`.
pub fn without_signals(command: Command) -> Command {
    let before = command.text();
    let after = replaced(&before);
    if before.split_whitespace().eq(after.split_whitespace()) {
        command
    } else {
        Command::parse(&after)
    }
}

fn replaced(command: &str) -> String {
    let mut text: Vec<String> = Vec::new();
    let mut words = command.split_whitespace().peekable();
    while let Some(word) = words.next() {
        let asks = [("killall", "pidof"), ("pkill", "pgrep")].into_iter().find_map(
            |(program, question)| {
                let before = word.strip_suffix(program)?;
                let is_folder = |sign: char| sign.is_ascii_alphanumeric() || "/-_.".contains(sign);
                let is_alone = before.is_empty() || before.ends_with(['/', '(', '`', '!']);
                is_alone.then(|| {
                    (before.trim_end_matches(is_folder).to_owned() + question, question == "pgrep")
                })
            },
        );
        let mut options = Vec::new();
        while let Some(option) = words.next_if(|next| asks.is_some() && next.starts_with('-')) {
            options.push(option.to_owned());
        }
        let others =
            options.iter().filter(|option| !["-0", "-q"].contains(&option.as_str())).count();
        let Some((question, _)) = asks.filter(|(_, has_options)| {
            options.iter().any(|it| it == "-0") && (*has_options || others == 0)
        }) else {
            text.push(word.to_owned());
            text.extend(options);
            continue;
        };
        options.retain(|option| !["-0", "-q"].contains(&option.as_str()));
        // `killall` fails if one of its processes is missing, and `pidof` only if all are.
        let is_name = |word: &&str| {
            word.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
        };
        let mut names: Vec<&str> =
            words.next_if(|_| question.ends_with("pidof")).into_iter().collect();
        while let Some(name) =
            words.next_if(|next| names.last().is_some_and(is_name) && is_name(next))
        {
            names.push(name);
        }
        match &names[..] {
            [first, others @ ..] if !others.is_empty() => {
                let others = others
                    .iter()
                    .map(|name| format!("&& pidof {name}"))
                    .collect::<Vec<_>>()
                    .join(" ");
                text.push(format!("( {question} {first} {others} )"));
            }
            names => text.extend(
                std::iter::once(question)
                    .chain(options)
                    .chain(names.iter().map(|it| (*it).to_owned())),
            ),
        }
    }
    text.join(" ")
}

/// Does it send signal 0 all the same?
pub fn sends_signal(command: &str) -> bool {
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
            assert_eq!(replaced(command), wanted);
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
