//! The overview of all commands: their groups in `--help`, their exit codes, and the manual's page
//! of both.

use std::fmt::Write as _;

use clap::Command;

use rendezvip_manifest::reference::between_markers;

/// Commands by where they run, each with the meaning of exit code 1.
const GROUPS: [(&str, &[(&str, &str)]); 4] = [
    (
        "On a workstation or in a pipeline",
        &[
            (
                "init",
                "nothing was created, this host's node does not work yet, or an upgrade changes pools",
            ),
            ("node", "the change was refused, and no file changed"),
            ("vip", "the change was refused, and no file changed"),
            ("move", "the change was refused, and no file changed"),
            ("import", "nothing to import, or --try found an unserved VIP"),
            ("preflight", "the step is not safe, or Kubernetes or the status cannot be read"),
            ("validate", "a file has an error"),
            ("plan", "a manifest has an error, the base cannot be read, or `--fail-on` applies"),
            ("report", "the result is red, or git cannot be read; pending gives 0"),
            ("render", "a manifest has an error, or --check found the file out of date"),
            ("export", "a manifest has an error"),
        ],
    ),
    (
        "On a node, or in a clone with --repo",
        &[
            ("status", "the status cannot be read; an unhealthy cluster still gives 0"),
            ("why", "the VIP or its owner at that time is unknown, or the status cannot be read"),
            ("history", "the history cannot be read"),
            ("diff", "the newest revision or a VIP is not in place, or the status cannot be read"),
            ("wait", "the revision was refused, or the timeout expired"),
            ("rollout", "the status cannot be read, or the node refused the command"),
        ],
    ),
    (
        "On a node, as root",
        &[
            ("doctor", "the host has a problem to fix"),
            ("may-stop", "the answer is no, or the daemon cannot be reached"),
            ("drain", "the daemon cannot be reached or refuses, or --wait timed out"),
            ("resume", "the daemon cannot be reached"),
            ("reconcile", "the daemon cannot be reached or refuses"),
            ("undo", "you did not confirm, the node refuses, or the cluster did not follow"),
            ("reload", "the daemon cannot be reached, or the key file has an error"),
            ("form", "you did not confirm, or the daemon cannot be reached or refuses"),
            ("purge", "you did not confirm, the daemon runs, or the kernel refuses"),
            ("run", "the daemon cannot start or continue"),
        ],
    ),
    (
        "Anywhere",
        &[
            (
                "lab",
                "the lab cannot start, or its script found a wrong result; with --script, also a missed time",
            ),
            ("simulate", "a check failed, or the replay differs"),
            ("explain", "the output cannot be written; an unknown code or reason gives 64"),
            ("keygen", "the key cannot be created or written"),
            ("schema", "the files cannot be written"),
        ],
    ),
];

/// Adds the groups to the overview, and the exit codes to each command's help.
pub(crate) fn grouped(mut command: Command) -> Command {
    let width = command
        .get_subcommands()
        .filter(|it| !it.is_hide_set())
        .map(|it| it.get_name().len())
        .max();
    let width = width.unwrap_or_default();
    let header = *command.get_styles().get_header();
    let mut overview = String::new();
    for (group, commands) in GROUPS {
        let _ = writeln!(overview, "{header}{group}:{header:#}");
        for (name, failure) in commands {
            let _ = writeln!(overview, "  {name:width$}  {}", summary(&command, name));
            let changes =
                if *name == "plan" { "\n   2  --detailed-exitcode found a change" } else { "" };
            let codes = format!(
                "Exit codes:\n   0  success\n   1  {failure}{changes}\n  64  wrong arguments"
            );
            command = command.mut_subcommand(name, |it| it.after_long_help(codes));
        }
        overview.push('\n');
    }
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{overview}{header}Options:{header:#}\n{{options}}\n\n\
         `rendezvip help COMMAND` shows the options and exit codes of a command."
    ))
}

fn summary(command: &Command, name: &str) -> String {
    command
        .find_subcommand(name)
        .and_then(Command::get_about)
        .map(ToString::to_string)
        .unwrap_or_default()
}

/// The page with its table of commands updated, or the marker that is wrong.
pub(crate) fn page(text: &str, command: &Command) -> Result<String, String> {
    between_markers(text, "<!-- commands: ", "<!-- end of commands -->", |_| {
        let mut tables = String::new();
        for (group, commands) in GROUPS {
            let _ = write!(
                tables,
                "\n## {group}\n\n| command | purpose | exits with 1 if |\n| --- | --- | --- |\n"
            );
            for (name, failure) in commands {
                let _ = writeln!(tables, "| `{name}` | {} | {failure} |", summary(command, name));
            }
        }
        Some(tables + "\n")
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_command_has_one_group() {
        let command = crate::Cli::command();
        let mut visible: Vec<&str> = command
            .get_subcommands()
            .filter(|it| !it.is_hide_set())
            .map(Command::get_name)
            .collect();
        let mut grouped: Vec<&str> =
            GROUPS.iter().flat_map(|(_, all)| all.iter().map(|(name, _)| *name)).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(
            grouped, visible,
            "add the command to GROUPS, then run `rendezvip schema --pages docs`"
        );
    }
}
