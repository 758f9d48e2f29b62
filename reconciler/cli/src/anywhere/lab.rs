//! `rendezvip lab`: a demonstration cluster in network namespaces or in the simulator, without root
//! and without set-up.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::Args;

use crate::shared::exit::Exit;
use crate::terminal::colour;
use rendezvip_import::shell::quoted;
use rendezvip_lab::namespace::Denied;
use rendezvip_lab::narrator::Narrator;
use rendezvip_lab::repository::{MAIN, Repository, STATUS};
use rendezvip_lab::{LabError, kept, namespace, screen, simulated, story};

/// Run a test cluster on this machine, inject faults, and see what a client notices
///
/// Creates a bridge, three nodes, a client and a git repository in their own namespaces. It needs
/// no root and no set-up, changes nothing on the host and leaves nothing behind. Keys crash,
/// freeze, disconnect, drain and restart a node, or commit a pool. Without a terminal, the lab
/// runs its script. Where namespaces are denied, it simulates the hosts and their network.
#[derive(Debug, Args)]
pub struct Lab {
    /// Run all faults once with real packets and report them as text; exits with 1 if a promise was
    /// broken, or if namespaces are denied
    #[arg(long)]
    script: bool,
    /// Run a shorter script on simulated hosts, which takes seconds and needs no namespaces
    #[arg(long, conflicts_with = "script")]
    simulated: bool,
    /// Leave the lab's git repository in this new or empty directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// List every promise of a script, and not only the broken ones
    #[arg(long)]
    verbose: bool,
}

/// Runs the command.
pub fn run(args: &Lab) -> ExitCode {
    end(if namespace::inside() && !args.simulated { inside(args) } else { outside(args) })
}

/// Chooses the lab that this host allows, and runs it.
fn outside(args: &Lab) -> Result<i32, LabError> {
    restart_without_home()?;
    let denial = if args.script { None } else { namespace::denial()? };
    // The real lab hides all paths below /run, but a working directory stays reachable.
    if let Some(directory) = &args.keep {
        kept::enter(directory)?;
    }
    let code = if args.simulated || denial.is_some() {
        simulate(args, denial.as_ref())?
    } else {
        start_in_namespaces(args)?
    };
    match &args.keep {
        Some(directory) if Path::new(".git").exists() => {
            suggest_commands(directory);
        }
        Some(directory) => eprintln!("The lab ended early, so {} is empty.", directory.display()),
        None if code == 0 => println!("To explore this repository yourself, add --keep DIR."),
        None => {}
    }
    Ok(code)
}

/// Replaces this process by one without a home directory, unless it has none. The user's git
/// configuration must not change the lab, and libgit2 fails if the directory is unreadable.
fn restart_without_home() -> Result<(), LabError> {
    const NOWHERE: &str = "/nonexistent";
    const VARIABLES: [&str; 2] = ["HOME", "XDG_CONFIG_HOME"];
    if VARIABLES.iter().filter_map(std::env::var_os).all(|path| path == NOWHERE) {
        return Ok(());
    }
    let mut arguments = std::env::args_os();
    let source = Command::new(binary())
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .envs(VARIABLES.map(|variable| (variable, NOWHERE)))
        .exec();
    Err(LabError::Step { what: "start its own binary".to_owned(), source })
}

fn binary() -> PathBuf {
    std::env::current_exe().unwrap_or_else(|_| "rendezvip".into())
}

fn simulate(args: &Lab, denial: Option<&Denied>) -> Result<i32, LabError> {
    let real_lab = match denial {
        Some(denial) => {
            // sudo has a PATH of its own.
            let advice = denial.advice(&format!("{} lab", quoted(&binary().to_string_lossy())));
            format!(
                "This host denies the namespaces of the real lab (RV0380). For real packets,\n{advice}."
            )
        }
        None => format!("For real daemons and packets, run `{} lab`.", program()),
    };
    let mut out = io::stdout();
    let narrator = Narrator::new(&mut out, colour()).verbose(args.verbose);
    let has_passed =
        simulated::tell(narrator, &real_lab, args.keep.as_ref().map(|_| Path::new(".")))?;
    Ok(i32::from(!has_passed))
}

/// This binary as the user has called it, for a shell.
fn program() -> String {
    quoted(&std::env::args_os().next().unwrap_or_else(|| "rendezvip".into()).to_string_lossy())
}

fn suggest_commands(directory: &Path) {
    let name = directory.to_string_lossy();
    let prefix = if name.starts_with('-') { "./" } else { "" };
    let directory = quoted(&format!("{prefix}{name}"));
    let program = program();
    println!(
        "\nThe repository is in {directory}. Read its log, ask about a VIP, and plan two more VIPs:\n  \
         git -C {directory} log --patch {MAIN}..{STATUS} -- status/pools\n  \
         {program} why 10.99.0.104 --repo {directory}\n  \
         sed -i s/105/107/ {directory}/pools/web.yaml && {program} plan {directory} --base {MAIN}"
    );
}

/// Runs the lab with real packets. This process is in the lab's namespaces.
fn inside(args: &Lab) -> Result<i32, LabError> {
    let has_passed = if runs_script(args) {
        story::tell(Narrator::new(&mut io::stdout(), colour()).verbose(args.verbose))?
    } else {
        screen::show()?;
        true
    };
    if let Some(directory) = &args.keep {
        kept::save(&Repository::below(Path::new(namespace::ROOT)), directory)?;
    }
    Ok(i32::from(!has_passed))
}

/// Whether the script runs instead of the live page. Says so if the user has not asked for it.
fn runs_script(args: &Lab) -> bool {
    let terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    if !args.script && !terminal {
        eprintln!(
            "note[RV0382]: there is no terminal, so the lab runs its script\n  \
             = help: in a terminal, you choose the faults yourself"
        );
    }
    args.script || !terminal
}

/// Runs the same command inside the namespaces, and restores the terminal afterwards.
fn start_in_namespaces(args: &Lab) -> Result<i32, LabError> {
    let script = runs_script(args);
    let stdin = io::stdin();
    let before = if script { None } else { nix::sys::termios::tcgetattr(&stdin).ok() };
    let mut command = vec![OsString::from(namespace::BINARY), OsString::from("lab")];
    if script {
        command.push(OsString::from("--script"));
    }
    if args.verbose {
        command.push(OsString::from("--verbose"));
    }
    if args.keep.is_some() {
        command.push(OsString::from("--keep=."));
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
    result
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
    /// Only try to create namespaces, and exit with the number of the error.
    #[arg(long)]
    probe: bool,
    /// The id of the process that started this one.
    #[arg(long, default_value = "")]
    parent: String,
    /// The command and its arguments.
    #[arg(last = true, required_unless_present_any = ["place", "probe"])]
    command: Vec<OsString>,
}

/// Runs a command in new namespaces.
pub fn enter(args: &Enter) -> ExitCode {
    end(namespace::enter(&args.command))
}

/// Runs the first process of new namespaces.
pub fn init(args: &Init) -> ExitCode {
    end(if args.probe {
        Ok(namespace::probe())
    } else if args.place {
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
