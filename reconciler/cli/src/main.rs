//! The command line: one file for each command, one renderer for each output format.

// First, so that its macros replace `print!` and its kin in all other modules.
#[macro_use]
mod terminal;
mod this_host;

mod annotation;
mod answer;
mod args;
mod check_scripts;
mod clusters;
mod control;
mod diff;
mod doctor;
mod drain;
mod edit;
mod exit;
mod explain;
mod export;
mod findings;
mod forge;
mod form;
mod help;
mod history;
mod host_git;
mod import;
mod init;
mod keygen;
mod kubernetes;
mod lab;
mod manual;
mod may_stop;
mod move_vip;
mod node;
mod node_client;
mod paint;
mod plan;
mod preflight;
mod purge;
mod reconcile;
mod reload;
mod render;
mod replay;
mod report;
mod resume;
mod revision;
mod rollout;
mod root_scripts;
mod routers;
mod run;
mod schema;
mod seats;
mod simulate;
mod status;
mod status_branch;
mod status_lag;
mod status_source;
mod undo;
mod validate;
mod vip;
mod wait;
mod why;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use exit::Exit;
use rendezvip_agent::host::lifecycle::cleanup;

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
    Init(Box<init::Init>),
    Node(node::NodeCommand),
    Vip(vip::VipCommand),
    Move(move_vip::Move),
    Validate(validate::Validate),
    Plan(plan::PlanArgs),
    Report(report::ReportArgs),
    Render(render::Render),
    Import(import::Import),
    Preflight(preflight::Preflight),
    Export(export::Export),
    Schema(schema::SchemaCommand),
    Explain(explain::Explain),
    Keygen(keygen::Keygen),
    Lab(lab::Lab),
    Run(run::Run),
    Status(status::Status),
    Why(why::Why),
    History(history::History),
    Diff(diff::Diff),
    Wait(wait::Wait),
    MayStop(may_stop::MayStop),
    Drain(drain::Drain),
    Resume(resume::Resume),
    Reconcile(reconcile::Reconcile),
    Rollout(rollout::RolloutCommand),
    Undo(undo::UndoCommand),
    Reload(reload::Reload),
    Form(form::Form),
    Purge(purge::Purge),
    Doctor(doctor::Doctor),
    Simulate(simulate::Simulate),
    #[command(hide = true)]
    Manual(manual::Manual),
    #[command(hide = true)]
    LabEnter(lab::Enter),
    #[command(hide = true)]
    LabInit(lab::Init),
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
        Ok(Cli { command: Command::Lab(args) }) => return lab::run(&args),
        Ok(Cli { command: Command::LabEnter(args) }) => return lab::enter(&args),
        Ok(Cli { command: Command::LabInit(args) }) => return lab::init(&args),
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
        Command::Init(args) => init::run(&args),
        Command::Node(args) => node::run(&args),
        Command::Vip(args) => vip::run(&args),
        Command::Move(args) => move_vip::run(&args),
        Command::Validate(args) => validate::run(&args),
        Command::Plan(args) => plan::run(&args),
        Command::Report(args) => report::run(&args),
        Command::Render(args) => render::run(&args),
        Command::Import(args) => import::run(&args),
        Command::Preflight(args) => preflight::run(&args),
        Command::Export(args) => export::run(&args),
        Command::Schema(args) => schema::run(&args, &command_line()),
        Command::Explain(args) => explain::run(&args),
        Command::Manual(args) => manual::run(&args, command_line()),
        Command::Keygen(args) => keygen::run(&args),
        Command::Lab(_)
        | Command::LabEnter(_)
        | Command::LabInit(_)
        | Command::Git { .. }
        | Command::Service
        | Command::Trial => Exit::Usage,
        Command::Run(args) => run::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Why(args) => why::run(&args),
        Command::History(args) => history::run(&args),
        Command::Diff(args) => diff::run(&args),
        Command::Wait(args) => wait::run(&args),
        Command::MayStop(args) => may_stop::run(&args),
        Command::Drain(args) => drain::run(&args),
        Command::Resume(args) => resume::run(&args),
        Command::Reconcile(args) => reconcile::run(&args),
        Command::Rollout(args) => rollout::run(&args),
        Command::Undo(args) => undo::run(&args),
        Command::Reload(args) => reload::run(&args),
        Command::Form(args) => form::run(&args),
        Command::Purge(args) => purge::run(&args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Simulate(args) => simulate::run(&args),
    }
}
