//! `rendezvip import`: writes manifests from the configuration of keepalived or MetalLB, and pools
//! from NetBox (`import::netbox`).

mod helm;
mod kubernetes;
mod netbox;
mod report;
mod steps;
mod trial;

use std::fs;
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, Subcommand};

use crate::shared::args::Format;
use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::init::remote::Remote;
use crate::workstation::plan::Forecast;
use rendezvip_agent::source::directory;
use rendezvip_import::draft::{Draft, Fate};
use rendezvip_import::keepalived::{self, ActiveActive};
use rendezvip_import::metallb;
use rendezvip_lab::{LabError, namespace};
use rendezvip_manifest::tree::MAX_FILE_BYTES;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{CheckName, ClusterName, NodeName, PoolName};
use rendezvip_types::text;

/// Write manifests from the configuration of keepalived or MetalLB, or pools from NetBox
///
/// Reports each setting that cannot be carried over, with file and line, the owner of each VIP
/// before and after, and all steps from here to the last pool. With --try, it also starts the new
/// cluster in namespaces of this machine and lets each host fail once.
#[derive(Debug, Args)]
pub(crate) struct Import {
    #[command(subcommand)]
    from: From,
}

#[derive(Debug, Subcommand)]
enum From {
    #[command(flatten)]
    Program(Program),
    /// From the IP addresses of NetBox: the VIPs alone, as one file for an existing repository
    ///
    /// The same addresses give the same file, so a nightly job can commit it. Addresses with
    /// another role or status are left out and counted.
    Netbox(netbox::Netbox),
}

/// A program whose VIPs rendezvip takes over.
#[derive(Debug, Subcommand)]
enum Program {
    /// From the keepalived.conf of each host
    ///
    /// The name of a node is the file's `router_id`, else the name of the file (edge-a.conf) or of
    /// its directory (edge-a/keepalived.conf). A file with conditions (@edge-a priority 150)
    /// describes all hosts that it names.
    Keepalived {
        #[command(flatten)]
        common: Common,
        /// Several hosts may serve these pools at once, so keep connections open through a move
        ///
        /// Without names, the flag applies to all pools but those of single-instance services. Do
        /// not use it if all clients must reach the same host, as with a message broker or two
        /// database masters, even behind a proxy.
        #[arg(long, value_name = "POOL,…", value_delimiter = ',', value_parser = pool)]
        #[arg(num_args = 0..=1, require_equals = true)]
        active_active: Option<Vec<PoolName>>,
        /// Run these checks as root, or as their user in keepalived.conf, from a systemd unit
        ///
        /// Other checks run as the user `rendezvip`, who cannot use Docker or restart a service.
        #[arg(long, value_name = "CHECK,…", value_delimiter = ',')]
        root_checks: Vec<CheckName>,
    },
    /// From MetalLB's IPAddressPools and L2Advertisements, or its old ConfigMap
    ///
    /// Add the output of `kubectl get nodes,services -A -o yaml` as another file. It contains the
    /// nodes, their labels and the addresses in use.
    Metallb {
        #[command(flatten)]
        common: Common,
        /// Write pools with `services`, which serve each Service of type LoadBalancer, and values
        /// for the Helm chart. Without this flag, pools have only the addresses in use today
        #[arg(long)]
        services: bool,
        /// Like --services, but write only values for the Helm chart. The migration then needs no
        /// git repository, and the nodes come from Kubernetes
        #[arg(long, conflicts_with_all = ["url", "nodes"])]
        helm: bool,
    },
}

#[derive(Debug, Args)]
struct Common {
    /// The files to import
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The output directory: it must not exist yet, be empty, or be a new repository
    #[arg(long, value_name = "DIR", required_unless_present = "attempt")]
    out: Option<PathBuf>,
    /// Start the new cluster in namespaces of this machine, let each host fail once, and show who
    /// serves each VIP
    ///
    /// Needs no root and changes nothing on any host. Exits with 1 if a VIP is not served although
    /// a host is left for it.
    #[arg(long = "try")]
    attempt: bool,
    /// Names and addresses of the nodes
    #[arg(long, value_name = "NAME=ADDRESS,…", value_delimiter = ',', value_parser = node)]
    nodes: Vec<(NodeName, IpAddr)>,
    /// The git repository that the nodes will follow. If it is on a third machine, it breaks the
    /// tie of two hosts with a single-instance service
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// The name of the cluster
    #[arg(long, value_name = "NAME", default_value = "imported")]
    cluster: ClusterName,
    /// Output format of the report
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

fn node(text: &str) -> Result<(NodeName, IpAddr), String> {
    let text = text.trim();
    let (name, address) =
        text.split_once('=').ok_or("a node is written as NAME=ADDRESS, as in edge-a=10.0.0.1")?;
    let name = name.parse().map_err(|error| format!("{error}"))?;
    let address = address.trim_matches(['[', ']']);
    Ok((name, address.parse().map_err(|_| format!("`{address}` is not an IP address"))?))
}

fn pool(text: &str) -> Result<PoolName, String> {
    text.trim().parse().map_err(|error| format!("{error}"))
}

/// Runs the command.
pub(crate) fn run(args: &Import) -> Exit {
    match &args.from {
        From::Program(program) => take_over(program),
        From::Netbox(args) => netbox::run(args),
    }
}

fn take_over(program: &Program) -> Exit {
    let (common, from, before) = match program {
        Program::Keepalived { common, .. } => (common, "keepalived", "MASTER BY PRIORITY"),
        Program::Metallb { common, .. } => (common, "MetalLB", "METALLB'S OWNER"),
    };
    let read = draft(program, common);
    let Some(out) = &common.out else {
        return match read.and_then(trial::fits) {
            Err(error) => terminal::fail(&error),
            Ok(draft) if namespace::inside() => trial::run(draft, from, common.format),
            Ok(_) => enter(),
        };
    };
    let done = read.and_then(|draft| write(draft, out, from));
    let (draft, written) = match done {
        Ok(done) => done,
        Err(failure) => return terminal::fail(&failure),
    };
    // The JSON report contains the trial. The text report comes first, because a trial takes time.
    if common.attempt && common.format == Format::Json {
        let (exit, output) = attempt(program, common, Stdio::piped());
        let trial = serde_json::from_slice(&output).ok();
        terminal::print(&written.show(&draft, before, common.format, trial));
        return exit;
    }
    terminal::print(&written.show(&draft, before, common.format, None));
    if !common.attempt {
        return Exit::Fine;
    }
    let (exit, _) = attempt(program, common, Stdio::inherit());
    exit
}

/// Runs this command again inside namespaces.
fn enter() -> Exit {
    let command: Vec<_> =
        std::iter::once(namespace::BINARY.into()).chain(std::env::args_os().skip(1)).collect();
    match namespace::enter(&command) {
        Ok(0) => Exit::Fine,
        Ok(_) => Exit::Bad,
        Err(error) => terminal::fail(&error),
    }
}

/// Tries the import in a new process, as only one without threads may enter namespaces. Returns
/// what it wrote to `stdout`.
fn attempt(program: &Program, common: &Common, stdout: Stdio) -> (Exit, Vec<u8>) {
    let mut command = Command::new("/proc/self/exe");
    let name = if matches!(program, Program::Keepalived { .. }) { "keepalived" } else { "metallb" };
    command.args(["import", name, "--try", "--cluster", common.cluster.as_str()]);
    command.args(["--format", if common.format == Format::Json { "json" } else { "human" }]);
    if matches!(program, Program::Metallb { services: true, .. }) {
        command.arg("--services");
    }
    if matches!(program, Program::Metallb { helm: true, .. }) {
        command.arg("--helm");
    }
    if let Program::Keepalived { active_active: Some(pools), .. } = program {
        if pools.is_empty() {
            command.arg("--active-active");
        }
        command.args(pools.iter().map(|pool| format!("--active-active={pool}")));
    }
    for (name, address) in &common.nodes {
        command.arg("--nodes").arg(format!("{name}={address}"));
    }
    command.args(common.url.iter().map(|url| format!("--url={url}")));
    command.arg("--").args(&common.files).stdout(stdout);
    match command.spawn().and_then(std::process::Child::wait_with_output) {
        Ok(output) if output.status.success() => (Exit::Fine, output.stdout),
        Ok(output) => (Exit::Bad, output.stdout),
        Err(error) => {
            let error = LabError::Step { what: "start".to_owned(), source: error };
            (terminal::fail(&error), Vec::new())
        }
    }
}

/// Reads files for the importer, which does no I/O itself.
struct Disk;

impl keepalived::Files for Disk {
    fn read(&self, path: &Path) -> Result<String, String> {
        if fs::metadata(path).is_ok_and(|it| it.len() > MAX_FILE_BYTES as u64) {
            return Err(format!("{} has more than {MAX_FILE_BYTES} bytes", path.display()));
        }
        let bytes =
            fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        // Comments may be in an older encoding.
        Ok(text::lossy(&bytes).into_owned())
    }

    fn list(&self, folder: &Path) -> Vec<String> {
        let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        // Reading from a pipe without a writer would block.
        let is_readable = |entry: &fs::DirEntry| {
            entry.metadata().is_ok_and(|it| it.is_file() || it.is_dir() || it.is_symlink())
        };
        entries
            .filter(is_readable)
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect()
    }
}

fn draft(from: &Program, common: &Common) -> Result<Draft, Failure> {
    let mut draft = match from {
        Program::Keepalived { active_active, root_checks, .. } => {
            let pools = match active_active.as_deref() {
                Some([]) => ActiveActive::All,
                names => ActiveActive::Only(names.unwrap_or_default()),
            };
            keepalived::import(
                &Disk,
                &common.files,
                &common.nodes,
                common.cluster.clone(),
                pools,
                root_checks,
            )?
        }
        Program::Metallb { services, helm, .. } => {
            let target = match (helm, services) {
                (true, _) => metallb::Target::Helm,
                (false, true) => metallb::Target::Services,
                (false, false) => metallb::Target::FixedPools,
            };
            let files = read_files(&common.files, "name the files that hold MetalLB's objects")?;
            metallb::import(&files, &common.nodes, common.cluster.clone(), target)?
        }
    };
    if draft.pools.is_empty() {
        return Err(without_pools(&draft, from));
    }
    if let Some(url) = &common.url {
        let remote = Remote::parse(url)
            .map_err(|help| Failure::new("RV0650", "the nodes cannot follow this URL", help))?;
        let is_third =
            trial::desired(&draft, "").is_ok_and(|desired| remote.is_third_machine(&desired));
        draft.follow(remote.url, is_third);
    }
    Ok(draft)
}

/// The path and the content of each file. `help` is the remedy for an unreadable one.
fn read_files(paths: &[PathBuf], help: &str) -> Result<Vec<(String, Vec<u8>)>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        let name = path.display().to_string();
        let content = fs::read(path).map_err(|error| {
            Failure::new("RV0650", format!("cannot read {name}: {error}"), help)
        })?;
        files.push((name, content));
    }
    Ok(files)
}

/// Why nothing was imported: the addresses that cannot be VIPs, or else all that is lost.
fn without_pools(draft: &Draft, from: &Program) -> Failure {
    let lost = || draft.notes.iter().filter(|note| note.fate == Fate::Lost);
    let only_addresses = lost().any(|note| note.is_left_out);
    let notes = lost().filter(|note| !only_addresses || note.is_left_out);
    let notes: String =
        notes.map(|note| format!("\n  {}:{}: {}", note.file, note.line, note.message)).collect();
    let message = format!("these files declare no address that rendezvip can take over{notes}");
    let help = match from {
        Program::Keepalived { .. } if only_addresses => {
            "enter real addresses if the files are a template, or name the files that the hosts \
             use"
        }
        Program::Keepalived { .. } => "name the files that declare the VIPs",
        Program::Metallb { .. } => {
            "name the output of `kubectl get ipaddresspools,l2advertisements,services,nodes -A -o \
             yaml`, or the files that declare the pools"
        }
    };
    Failure::new("RV0653", message, help)
}

/// An import that is on disk.
struct Written {
    paths: Vec<String>,
    out: PathBuf,
    forecast: Forecast,
}

impl Written {
    fn show(
        &self,
        draft: &Draft,
        before: &str,
        format: Format,
        trial: Option<serde_json::Value>,
    ) -> String {
        let owners = report::owners(draft, &self.forecast);
        let shown = self.out.display().to_string();
        let plan = steps::plan(draft, &self.forecast, &shown, self.out.join(".git").exists());
        match format {
            Format::Human => {
                report::human(draft, &self.paths, &shown, before, &owners) + &plan.human()
            }
            Format::Json => report::json(draft, &self.paths, &owners, &plan, trial),
        }
    }
}

fn write(draft: Draft, out: &Path, from: &str) -> Result<(Draft, Written), Failure> {
    let unwritable = |path: &Path, error: std::io::Error| {
        let message = format!("cannot write {}: {error}", path.display());
        Failure::new("RV0652", message, "choose another directory with --out")
    };
    // Names that start with a dot, such as the `.git` of a new repository, are never read as
    // manifests.
    let counts = |entry: fs::DirEntry| !entry.file_name().as_encoded_bytes().starts_with(b".");
    if fs::read_dir(out).is_ok_and(|entries| entries.flatten().any(counts)) {
        let message = format!("{} is not empty", out.display());
        return Err(Failure::new(
            "RV0652",
            message,
            "choose a directory that does not exist yet with --out",
        ));
    }
    let files = match &draft.helm {
        Some(helm) => rendezvip_import::helm::files(helm, &draft),
        None => draft.files(from),
    };
    for (path, text) in &files {
        let mode = if draft.is_private(path) { 0o600 } else { 0o666 };
        let path = out.join(path);
        let folder = path.parent().unwrap_or(out);
        fs::create_dir_all(folder).map_err(|error| unwritable(folder, error))?;
        let file = fs::File::options().write(true).create_new(true).mode(mode).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| unwritable(&path, error))?;
    }
    // Load the files from disk as `validate` does, to be sure that they are valid.
    let loaded =
        if draft.helm.is_some() { helm::load(&draft) } else { directory::read(out).load() };
    let Some(mut desired) = loaded.desired else {
        let found: Vec<String> =
            loaded.diagnostics.iter().map(|diagnostic| format!("\n  {diagnostic}")).collect();
        let message =
            format!("the manifests written to {} are not valid{}", out.display(), found.concat());
        return Err(Failure::new(
            "RV0654",
            message,
            "correct them by hand, then run `rendezvip validate`",
        ));
    };
    // The report shows the owners that addresses have while every node offers them.
    for pool in desired.pools.values_mut() {
        pool.services = None;
    }
    let written = Written {
        paths: files.into_keys().collect(),
        out: out.to_owned(),
        forecast: Forecast::new(desired, None),
    };
    Ok((draft, written))
}
