//! `rendezvip lab`: a cluster in network namespaces or in the simulator, without root and without
//! set-up. It is the lab's own example, or the one that a directory declares.

pub(crate) mod own;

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
use rendezvip_lab::rehearsal::manifests::Input;
use rendezvip_lab::repository::{self, MAIN, Repository, STATUS};
use rendezvip_lab::screen::Live;
use rendezvip_lab::{LabError, kept, namespace, rehearsal, screen, simulated, story};

/// Run a test cluster on this machine, inject faults, and see what a client notices
///
/// Creates nodes, a client and a git repository in their own namespaces. It needs no root and no
/// set-up, changes nothing on the host and leaves nothing behind. Keys crash, freeze, disconnect,
/// drain and restart a node, or commit a pool. Without a terminal, the lab runs its script. Where
/// namespaces are denied, it simulates the hosts and their network.
#[derive(Debug, Args)]
pub(crate) struct Lab {
    /// Run the cluster that this directory declares, and follow its changes. Pools are enough. The
    /// script then fails each host once, and compares the owners with the plan. The lab only reads
    /// the directory
    dir: Option<PathBuf>,
    /// The same as DIR
    #[arg(long, value_name = "DIR", conflicts_with = "dir")]
    repo: Option<PathBuf>,
    /// Choose a cluster by name, if DIR has several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Run all faults once with real packets and report them as text; exits with 1 if a promise was
    /// broken, even by a busy machine, or if namespaces are denied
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
    /// Inside the lab: show the live page, with the repository in this directory
    #[arg(long, value_name = "DIR", hide = true, requires = "program")]
    live: Option<PathBuf>,
    /// Inside the lab: the path of this binary outside
    #[arg(long, value_name = "PATH", hide = true)]
    program: Option<String>,
}

impl Lab {
    fn directory(&self) -> Option<&Path> {
        self.dir.as_deref().or(self.repo.as_deref())
    }
}

/// Runs the command.
pub(crate) fn run(args: &Lab) -> ExitCode {
    let input = match own::input(args.directory(), args.cluster.clone()) {
        Ok(input) => input,
        Err(failure) => {
            eprintln!("{failure}");
            return Exit::Bad.into();
        }
    };
    end(if namespace::inside() && !args.simulated {
        inside(args, &input)
    } else {
        outside(args, &input)
    })
}

/// Chooses the lab that this host allows, and runs it.
fn outside(args: &Lab, input: &Input) -> Result<i32, LabError> {
    restart_without_home()?;
    let summary = match own::check(input, args.keep.as_deref()) {
        Ok(summary) => summary,
        Err(problems) => {
            eprintln!("{}", problems.trim_end());
            return Ok(1);
        }
    };
    let denial = if args.script { None } else { namespace::denial()? };
    // The real lab hides all paths below /run, but a working directory stays reachable.
    if let Some(directory) = &args.keep {
        kept::enter(directory)?;
    }
    let code = if args.simulated || denial.is_some() {
        simulate(args, input, denial.as_ref())?
    } else {
        start_in_namespaces(args, input)?
    };
    match &args.keep {
        Some(directory) if Path::new(".git").exists() => {
            suggest_commands(directory, input, &summary);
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

fn simulate(args: &Lab, input: &Input, denial: Option<&Denied>) -> Result<i32, LabError> {
    let mut command = "lab".to_owned();
    if let Some(directory) = args.directory() {
        command += &format!(" {}", path_argument(directory));
    }
    if let Some(cluster) = &args.cluster {
        command += &format!(" --cluster {}", quoted(cluster));
    }
    let real_lab = match denial {
        Some(denial) => {
            // sudo has a PATH of its own.
            let advice =
                denial.advice(&format!("{} {command}", quoted(&binary().to_string_lossy())));
            format!(
                "This host denies the namespaces of the real lab (RV0380). For real packets,\n{advice}."
            )
        }
        None => format!("For real daemons and packets, run `{} {command}`.", program()),
    };
    let mut out = io::stdout();
    let narrator = Narrator::new(&mut out, colour()).verbose(args.verbose);
    let keep = args.keep.as_ref().map(|_| Path::new("."));
    let has_passed = match input {
        Input::Example => simulated::tell(narrator, &real_lab, keep)?,
        Input::Directory(..) => rehearsal::simulate(input, own::plan, narrator, &real_lab, keep)?,
    };
    Ok(i32::from(!has_passed))
}

/// This binary as the user has called it, for a shell.
fn program() -> String {
    quoted(&std::env::args_os().next().unwrap_or_else(|| "rendezvip".into()).to_string_lossy())
}

/// A path as one word of a shell that is no option.
fn path_argument(path: &Path) -> String {
    let name = path.to_string_lossy();
    let prefix = if name.starts_with('-') { "./" } else { "" };
    quoted(&format!("{prefix}{name}"))
}

fn suggest_commands(kept: &Path, input: &Input, summary: &own::Summary) {
    let program = program();
    let top = path_argument(kept);
    let directory = if summary.place.is_empty() {
        top.clone()
    } else {
        path_argument(&kept.join(&summary.place))
    };
    let log = format!("git -C {directory} log --patch {MAIN}..{STATUS} -- status/pools");
    match input {
        Input::Example => println!(
            "\nThe repository is in {top}. Read its log, ask about a VIP, and plan two more VIPs:\n  \
             {log}\n  {program} why 10.99.0.104 --repo {top}\n  \
             sed -i s/105/107/ {top}/pools/web.yaml && {program} plan {top} --base {MAIN}"
        ),
        Input::Directory(..) => println!(
            "\nThe repository is in {top}. Read its log, and ask about a VIP:\n  \
             {log}\n  {program} why {} --repo {directory}",
            summary.first_vip
        ),
    }
}

/// Runs the lab with real packets. This process is in the lab's namespaces.
fn inside(args: &Lab, input: &Input) -> Result<i32, LabError> {
    let root = args.live.as_deref().unwrap_or(Path::new(namespace::ROOT));
    let mut out = io::stdout();
    let narrator = Narrator::new(&mut out, colour()).verbose(args.verbose).strict(args.script);
    let has_passed = match (&args.program, input) {
        (Some(program), _) => {
            screen::show_cluster(&Live { input, plan: own::plan, root, quote: quoted, program })?;
            true
        }
        (None, Input::Example) => story::tell(narrator, own::plan)?,
        (None, Input::Directory(..)) => rehearsal::run(input, own::plan, narrator, &mut |_| ())?,
    };
    if let Some(directory) = &args.keep {
        kept::save(&Repository::below(root), directory)?;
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

/// A directory for the repository of the live page, which the user's other terminals can read too.
fn shared_directory() -> Result<tempfile::TempDir, LabError> {
    let parent = std::env::temp_dir().canonicalize().ok().filter(|path| !path.starts_with("/run"));
    repository::private_directory(&parent.unwrap_or_else(|| "/tmp".into()))
}

/// Runs the same command inside the namespaces, and restores the terminal afterwards.
fn start_in_namespaces(args: &Lab, input: &Input) -> Result<i32, LabError> {
    let shared = if runs_script(args) { None } else { Some(shared_directory()?) };
    let stdin = io::stdin();
    let before = shared.as_ref().and_then(|_| nix::sys::termios::tcgetattr(&stdin).ok());
    let mut command = vec![OsString::from(namespace::BINARY), OsString::from("lab")];
    if let Input::Directory(directory, _) = input {
        command.push(directory.into());
    }
    if let Some(cluster) = &args.cluster {
        command.push(format!("--cluster={cluster}").into());
    }
    if let Some(shared) = &shared {
        command.extend([
            "--live".into(),
            shared.path().into(),
            "--program".into(),
            binary().into(),
        ]);
    }
    let flags =
        [("--script", args.script), ("--verbose", args.verbose), ("--keep=.", args.keep.is_some())];
    command.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.into()));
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
pub(crate) struct Enter {
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Run the first process of new namespaces
#[derive(Debug, Args)]
pub(crate) struct Init {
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
pub(crate) fn enter(args: &Enter) -> ExitCode {
    end(namespace::enter(&args.command))
}

/// Runs the first process of new namespaces.
pub(crate) fn init(args: &Init) -> ExitCode {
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
        // The reader has left, or the user has pressed Ctrl-C. Shells report those signals so.
        Err(LabError::Step { what, source })
            if source.kind() == io::ErrorKind::BrokenPipe
                && what == rendezvip_lab::narrator::WRITE =>
        {
            ExitCode::from(141)
        }
        Err(LabError::Step { source, .. }) if source.kind() == io::ErrorKind::Interrupted => {
            ExitCode::from(130)
        }
        Err(error) => {
            eprintln!("{error}");
            Exit::Bad.into()
        }
    }
}
