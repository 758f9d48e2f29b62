//! `rendezvip lab`: a demonstration cluster in network namespaces, without root and without set-up.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::Args;

use super::exit::Exit;
use super::terminal::colour;
use rendezvip_lab::{LabError, namespace, screen, story};

/// Run a test cluster on this machine, inject faults, and see what a client notices
///
/// Creates a bridge, three nodes, a client and a git repository in their own namespaces. It needs
/// no root and no set-up, changes nothing on the host and leaves nothing behind. Keys crash,
/// freeze, disconnect, drain and restart a node, or commit a pool. Without a terminal, the lab
/// runs its script.
#[derive(Debug, Args)]
pub struct Lab {
    /// Run all faults once and report them as text; exits with 1 if a promise was broken
    #[arg(long)]
    script: bool,
}

/// Runs the command: enters the namespaces first, then shows the lab.
pub fn run(args: &Lab) -> ExitCode {
    let terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    if !args.script && !terminal {
        eprintln!(
            "note[RV0382]: there is no terminal, so the lab runs its script\n  \
             = help: in a terminal, you choose the faults yourself"
        );
    }
    let script = args.script || !terminal;
    if !namespace::inside() {
        return outside(script);
    }
    let result = if script {
        story::play(&mut io::stdout(), colour()).map(|kept| i32::from(!kept))
    } else {
        screen::show().map(|()| 0)
    };
    end(result)
}

/// Runs the same command inside the namespaces, and restores the terminal afterwards.
fn outside(script: bool) -> ExitCode {
    let stdin = io::stdin();
    let before = if script { None } else { nix::sys::termios::tcgetattr(&stdin).ok() };
    let mut command = vec![OsString::from(namespace::BINARY), OsString::from("lab")];
    if script {
        command.push(OsString::from("--script"));
    }
    let result = namespace::enter(&command);
    if let Some(before) = before {
        // The live screen restores the terminal itself, unless it was killed.
        let _ = nix::sys::termios::tcsetattr(&stdin, nix::sys::termios::SetArg::TCSANOW, &before);
        if !matches!(result, Ok(0 | 1)) {
            // The terminal may be closed, which is no error here.
            let _ = io::stdout()
                .write_all(screen::LEAVE.as_bytes())
                .and_then(|()| io::stdout().flush());
        }
    }
    end(result)
}

/// Run a command in new namespaces that end with it
#[derive(Debug, Args)]
pub struct Enter {
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Run the first process of new namespaces
#[derive(Debug, Args)]
pub struct Init {
    /// Create the namespaces of one host of the lab instead of the whole lab.
    #[arg(long)]
    place: bool,
    /// The id of the process that started this one.
    #[arg(long, default_value = "")]
    parent: String,
    /// The command and its arguments.
    #[arg(last = true, required_unless_present = "place")]
    command: Vec<OsString>,
}

/// Runs a command in new namespaces.
pub fn enter(args: &Enter) -> ExitCode {
    end(namespace::enter(&args.command))
}

/// Runs the first process of new namespaces.
pub fn init(args: &Init) -> ExitCode {
    end(if args.place {
        namespace::init_of_a_place()
    } else {
        namespace::init(&args.parent, &args.command)
    })
}

fn end(result: Result<i32, LabError>) -> ExitCode {
    match result {
        Ok(code) => ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)),
        Err(error) => {
            eprintln!("{error}");
            Exit::Bad.into()
        }
    }
}
