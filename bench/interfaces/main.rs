//! Times every command and HTTP route, the status page, and a commit's way through a cluster, at
//! several sizes and ages. Fails if a cost grows faster than the cluster.

mod age;
mod calls;
mod changes;
#[path = "../lab.rs"]
#[allow(dead_code, reason = "clap reads the options of this benchmark")]
mod lab;
mod meter;
#[path = "../month.rs"]
mod month;
mod page;
#[path = "../processes.rs"]
#[allow(dead_code, reason = "this benchmark also counts the CPU time of threads that have ended")]
mod processes;
mod shape;
mod site;
mod table;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use rendezvip_lab::LabError;
use rendezvip_lab::namespace::BINARY;

use age::Age;
use lab::step;
use meter::Target;
use shape::Shape;
use site::Site;
use table::{Case, Table};

/// Measures the binary in `RENDEZVIP_BINARY`. Needs git, GNU time and ChromeDriver.
#[derive(Parser)]
#[allow(clippy::doc_markdown, reason = "this is help text")]
struct Options {
    /// The shapes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "small,middle,large,odd")]
    shapes: Vec<Shape>,
    /// The last age that is measured
    #[arg(long, default_value = "year")]
    until: Age,
    /// Measure only the rows with one of these words in their names
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Calls for each figure, which is their median
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Add the figures to this file, and judge them together with its earlier ones
    #[arg(long, value_name = "FILE")]
    table: Option<PathBuf>,
    /// Run this shell command after each age, for example a profiler. It gets `$DAEMON`, `$CONFIG`
    /// and `$CLONE`, and runs on the node
    #[arg(long, value_name = "COMMAND")]
    then: Option<String>,
    /// Measure a running node of this host, which serves Kubernetes Services, instead of a lab
    #[arg(long, num_args = 3, value_names = ["CONFIG", "PID", "CLONE"])]
    services: Vec<PathBuf>,
    /// Cargo passes this flag to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    fn wants(&self, row: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|word| row.contains(word))
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    if let [config, daemon, clone] = &options.services[..] {
        return lab::exit(measure_services(&options, config, daemon, clone));
    }
    lab::inside(|| measure_shapes(&options))
}

fn measure_shapes(options: &Options) -> Result<(), LabError> {
    step("cover all commands", calls::check_coverage(BINARY))?;
    let mut table = step("read the table", Table::open(options.table.clone()))?;
    for &shape in &options.shapes {
        let mut site = Site::new(shape)?;
        for age in Age::ALL.into_iter().filter(|age| *age <= options.until) {
            let case = Case { series: shape.series().to_owned(), vips: shape.vips(), age };
            let mut add = |row: &str, outcome| table.add(&case, row, outcome);
            age.reach(&mut site)?;
            add("run, until all VIPs are served", Ok(step("start the cluster", site.start())?));
            site.wait_for_rest()?;
            let target = step("watch the daemon", site.target())?;
            measure_answers(options, &target, &calls::all(shape.subject()), &mut add);
            if let Some(command) = &options.then {
                step("run the command of --then", target.shell(command))?;
            }
            changes::measure(options, &mut site, &mut add)?;
            site.stop()?;
        }
    }
    table.finish()
}

fn measure_services(
    options: &Options,
    config: &std::path::Path,
    daemon: &std::path::Path,
    clone: &std::path::Path,
) -> Result<(), LabError> {
    let mut table = step("read the table", Table::open(options.table.clone()))?;
    let daemon = step("read PID", daemon.to_string_lossy().parse().map_err(io::Error::other))?;
    let target = Target::new("rendezvip", None, config, &[daemon], clone);
    let target = step("watch the daemon", target)?;
    let (services, subject) = step("read the status", calls::subject_of_services(&target))?;
    let case = Case { series: "Services".to_owned(), vips: services, age: Age::New };
    let mut add = |row: &str, outcome| table.add(&case, row, outcome);
    measure_answers(options, &target, &calls::reading(&subject), &mut add);
    if let Some(command) = &options.then {
        step("run the command of --then", target.shell(command))?;
    }
    table.finish()
}

/// Measures the calls that leave the cluster as it is.
fn measure_answers(
    options: &Options,
    target: &Target<'_>,
    calls: &[calls::Call],
    add: &mut impl FnMut(&str, meter::Outcome),
) {
    if options.wants(table::REST) {
        add(table::REST, target.rest());
    }
    for call in calls.iter().filter(|call| options.wants(&call.name)) {
        add(&call.name, meter::median(options.rounds, || call.measure(target)));
    }
    if options.wants(table::FIRST_SCREEN) || options.wants(table::OPEN_PAGE) {
        let [first, open] = page::measure(target, options.rounds);
        add(table::FIRST_SCREEN, first);
        add(table::OPEN_PAGE, open);
    }
}
