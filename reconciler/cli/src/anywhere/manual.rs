//! `rendezvip manual`: writes the man pages and shell completions for a package.
//!
//! The command is hidden from `--help`, because only packagers need it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;

use crate::shared::exit::Exit;
use rendezvip_types::failure::Failure;

/// Write the man pages and the completions for bash, fish and zsh
#[derive(Debug, Args)]
pub(crate) struct Manual {
    /// The output directory; it is created if it does not exist
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// Runs the command.
pub(crate) fn run(args: &Manual, command: Command) -> Exit {
    match write(&args.out, command) {
        Ok(()) => Exit::Fine,
        Err(error) => {
            let message =
                format!("the manual cannot be written into {}: {error}", args.out.display());
            eprintln!("{}", Failure::new("RV0660", message, "name a writable directory"));
            Exit::Bad
        }
    }
}

fn write(folder: &Path, mut command: Command) -> io::Result<()> {
    let man = folder.join("man");
    let completions = folder.join("completions");
    fs::create_dir_all(&man)?;
    fs::create_dir_all(&completions)?;
    for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
        clap_complete::generate_to(shell, &mut visible(&command), "rendezvip", &completions)?;
    }
    command = visible(&command).disable_help_subcommand(true);
    clap_mangen::generate_to(command, man)
}

/// The command line without its hidden commands.
fn visible(command: &Command) -> Command {
    let shown =
        command.get_subcommands().filter(|it| !it.is_hide_set()).cloned().collect::<Vec<_>>();
    let mut visible =
        Command::new("rendezvip").version(env!("CARGO_PKG_VERSION")).disable_help_subcommand(true);
    if let Some(about) = command.get_about() {
        visible = visible.about(about.clone());
    }
    visible.subcommands(shown)
}
