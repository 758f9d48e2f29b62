//! `rendezvip --help` and `rendezvip help COMMAND`.

use crate::{run, top};

/// The commands in the tables of docs/commands.md.
fn documented() -> Vec<String> {
    let page = std::fs::read_to_string(top().join("docs/commands.md")).expect("the page exists");
    let names: Vec<String> = page
        .lines()
        .filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0.to_owned()))
        .collect();
    assert!(names.len() > 20, "{names:?}");
    names
}

#[test]
fn overview_groups_commands_by_place() {
    let help = run(&["--help"]);
    assert!(help.starts_with("exit: 0\n") && !help.contains("__git"), "{help}");
    assert_eq!(help, run(&["help"]));
    let group = |command: &str| {
        let group = help.split("\n\n").find(|group| group.contains(&format!("\n  {command} ")));
        group
            .and_then(|group| group.lines().next())
            .unwrap_or_else(|| panic!("{command} is missing: {help}"))
    };
    assert_eq!(group("plan"), "On a workstation or in a pipeline:");
    assert_eq!(group("drain"), "On a node, as root:");
    assert!(documented().iter().all(|command| group(command).ends_with(':')));
}

#[test]
fn every_command_has_help_with_exit_codes() {
    for command in documented() {
        let help = run(&["help", &command]);
        assert!(help.starts_with("exit: 0\n") && help.contains("Exit codes:"), "{help}");
        assert_eq!(help, run(&[&command, "--help"]));
        assert!(run(&[&command, "--no-such-flag"]).starts_with("exit: 64\n"), "{command}");
    }
    assert!(run(&["help", "import", "keepalived"]).contains("Usage: rendezvip import keepalived"));
    assert!(run(&["help", "nothing"]).starts_with("exit: 64\n"));
}
