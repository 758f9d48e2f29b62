//! The command line of rendezvip.
//!
//! `workstation`, `observe`, `operate` and `anywhere` are the four groups of commands in `--help`.
//! Each command has a file there, which defines its arguments, and a renderer for each output
//! format. [`Command`] lists them all. Imports run in one direction: `operate`, `observe`,
//! `workstation`, `anywhere`, `shared`.
//!
//! A command decides nothing about VIPs. It asks a node, or calls the same functions as a node.

// First, so that its macros replace `print!` and its kin in all other modules.
#[macro_use]
mod terminal;

mod anywhere;
mod help;
mod observe;
mod operate;
mod release_0_7;
mod shared;
mod workstation;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use rendezvip_agent::host::lifecycle::cleanup;
use shared::exit::Exit;

/// Virtual IP addresses on a layer-2 segment, declared in git.
#[derive(Debug, Parser)]
#[command(name = "rendezvip", version = env!("RENDEZVIP_VERSION_TEXT"))]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// One variant for each command. Its file defines the arguments.
#[derive(Debug, Subcommand)]
enum Command {
    Init(Box<workstation::init::Init>),
    Node(workstation::node::NodeCommand),
    Vip(workstation::vip::VipCommand),
    Move(workstation::move_vip::Move),
    Validate(workstation::validate::Validate),
    Plan(workstation::plan::PlanArgs),
    Report(workstation::report::ReportArgs),
    Render(workstation::render::Render),
    Import(workstation::import::Import),
    Preflight(workstation::preflight::Preflight),
    Export(workstation::export::Export),
    Schema(anywhere::schema::SchemaCommand),
    Explain(anywhere::explain::Explain),
    Keygen(anywhere::keygen::Keygen),
    Lab(workstation::lab::Lab),
    Run(operate::run::Run),
    Status(observe::status::Status),
    Why(observe::why::Why),
    History(observe::history::History),
    Diff(observe::diff::Diff),
    Wait(observe::wait::Wait),
    MayStop(operate::may_stop::MayStop),
    Drain(operate::drain::Drain),
    Resume(operate::resume::Resume),
    Reconcile(operate::reconcile::Reconcile),
    Rollout(observe::rollout::RolloutCommand),
    Undo(operate::undo::UndoCommand),
    Reload(operate::reload::Reload),
    Form(operate::form::Form),
    Purge(operate::purge::Purge),
    Doctor(operate::doctor::Doctor),
    Simulate(anywhere::simulate::Simulate),
    #[command(hide = true)]
    Manual(anywhere::manual::Manual),
    #[command(hide = true)]
    LabEnter(workstation::lab::Enter),
    #[command(hide = true)]
    LabInit(workstation::lab::Init),
    /// The daemon's child process that runs git.
    #[command(name = "__git", hide = true)]
    Git {
        /// The operation that git requests from a credential helper.
        operation: Option<String>,
    },
    /// The process that `doctor` starts as the service starts its daemon.
    #[command(name = "__service", hide = true)]
    Service,
    /// The trial of the fence that `doctor` makes in a namespace of its own.
    #[command(name = "__trial", hide = true)]
    Trial,
}

/// Parses the process's arguments, runs the command and returns its exit code.
fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    rendezvip_agent::system::name_service::use_own_services();
    // The cleanup helper is a child process of the daemon with its own arguments.
    if cleanup::is_wanted(std::env::args_os()) {
        cleanup::main();
        return Exit::Fine.into();
    }
    #[cfg(feature = "kubernetes")]
    if std::env::args_os().skip(1).eq([rendezvip_agent::kubernetes::protocol::COMMAND]) {
        return rendezvip_kubernetes::process::main();
    }
    let exit = match command_line()
        .try_get_matches()
        .and_then(|matches| Cli::from_arg_matches(&matches))
    {
        // These commands return the exit code of the process that they ran.
        Ok(Cli { command: Command::Lab(args) }) => return workstation::lab::run(&args),
        Ok(Cli { command: Command::LabEnter(args) }) => return workstation::lab::enter(&args),
        Ok(Cli { command: Command::LabInit(args) }) => return workstation::lab::init(&args),
        Ok(Cli { command: Command::Git { operation } }) => {
            return rendezvip_agent::source::git::child::main(operation.as_deref());
        }
        Ok(Cli { command: Command::Service }) => {
            rendezvip_agent::doctor::service::main();
            Exit::Fine
        }
        Ok(Cli { command: Command::Trial }) => {
            rendezvip_agent::doctor::trial::main();
            Exit::Fine
        }
        Ok(cli) => run(cli.command),
        Err(error) => {
            let _ = error.print();
            if error.use_stderr() { Exit::Usage } else { Exit::Fine }
        }
    };
    exit.into()
}

fn command_line() -> clap::Command {
    help::grouped(Cli::command())
}

fn run(command: Command) -> Exit {
    match command {
        Command::Init(args) => workstation::init::run(&args),
        Command::Node(args) => workstation::node::run(&args),
        Command::Vip(args) => workstation::vip::run(&args),
        Command::Move(args) => workstation::move_vip::run(&args),
        Command::Validate(args) => workstation::validate::run(args),
        Command::Plan(args) => workstation::plan::run(args),
        Command::Report(args) => workstation::report::run(&args),
        Command::Render(args) => workstation::render::run(&args),
        Command::Import(args) => workstation::import::run(&args),
        Command::Preflight(args) => workstation::preflight::run(&args),
        Command::Export(args) => workstation::export::run(&args),
        Command::Schema(args) => anywhere::schema::run(&args, &command_line()),
        Command::Explain(args) => anywhere::explain::run(&args),
        Command::Manual(args) => anywhere::manual::run(&args, command_line()),
        Command::Keygen(args) => anywhere::keygen::run(&args),
        Command::Lab(_)
        | Command::LabEnter(_)
        | Command::LabInit(_)
        | Command::Git { .. }
        | Command::Service
        | Command::Trial => Exit::Usage,
        Command::Run(args) => operate::run::run(&args),
        Command::Status(args) => observe::status::run(&args),
        Command::Why(args) => observe::why::run(&args),
        Command::History(args) => observe::history::run(&args),
        Command::Diff(args) => observe::diff::run(&args),
        Command::Wait(args) => observe::wait::run(&args),
        Command::MayStop(args) => operate::may_stop::run(&args),
        Command::Drain(args) => operate::drain::run(&args),
        Command::Resume(args) => operate::resume::run(&args),
        Command::Reconcile(args) => operate::reconcile::run(&args),
        Command::Rollout(args) => observe::rollout::run(&args),
        Command::Undo(args) => operate::undo::run(&args),
        Command::Reload(args) => operate::reload::run(&args),
        Command::Form(args) => operate::form::run(&args),
        Command::Purge(args) => operate::purge::run(&args),
        Command::Doctor(args) => operate::doctor::run(&args),
        Command::Simulate(args) => anywhere::simulate::run(&args),
    }
}
