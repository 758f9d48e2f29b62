//! Times the outage of an active-active pool after its owner's death, beside the last release.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};

use super::lab::Lab;
use super::release::Release;
use super::rules::rows::{Hosts, Service};
use super::rules::verdict::{is_slower, margin, mean};
use super::settings::{Settings, vip};
use crate::site::SETUP;
use crate::{Fallible, labs};

/// The shortest heartbeat, in milliseconds. A run that could miss such a difference proves nothing.
const MAX_MARGIN: f64 = 50.0;

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    release: Release,
    /// Deaths for each build and number of hosts. More rounds reveal smaller differences.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(5..))]
    rounds: u16,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    hosts: Hosts,
    round: usize,
}

impl labs::Trial for Trial {
    const KIND: &str = "death";
    /// The outage in milliseconds.
    type Outcome = f64;

    fn measure(&self) -> Fallible<f64> {
        let settings = Settings::new(self.hosts, vec![Service::ActiveActive], self.round);
        let mut lab = Lab::new(settings, false)?;
        lab.start()?;
        let vip = vip(Service::ActiveActive);
        let client = &lab.site.stage.client;
        client.watch(&[vip].into());
        client.answered(&[vip].into(), SETUP);
        client.mark();
        lab.site.power_off(lab.preferred())?;
        sleep(Duration::from_secs(1));
        if !client.answered(&[vip].into(), SETUP) {
            return Err(format!("no host took over\n{}", lab.logs()?).into());
        }
        Ok(client.report()[&vip].longest.as_millis() as f64)
    }
}

pub(crate) fn run(binary: &Path, options: &Options) -> Fallible<()> {
    println!("{} beside {}\n", labs::version(binary)?, options.release.version()?);
    println!("| hosts | this build | the last release | margin | verdict |");
    println!("| --- | --- | --- | --- | --- |");
    let mut result = Ok(());
    for hosts in [Hosts::Pair, Hosts::Trio] {
        let mut build = Vec::new();
        let mut release = Vec::new();
        for round in 0..options.rounds.into() {
            // Both labs run at the same time, so the machine's load affects them alike.
            let trial = Trial { hosts, round };
            let binaries = [binary, &options.release.path];
            let outages = labs::side_by_side(&binaries, 2, |binary| labs::run(binary, &trial));
            for (list, outage) in [&mut build, &mut release].into_iter().zip(outages) {
                list.push(outage?);
            }
        }
        let margin = margin(&build, &release);
        let verdict = if is_slower(&build, &release) {
            Err("this build is slower")
        } else if margin > MAX_MARGIN {
            Err("the times vary too much: use an idle machine, or more rounds")
        } else {
            Ok(())
        };
        println!(
            "| {} | {} | {} | {margin:.0} ms | {} |",
            hosts.name(),
            summary(&build),
            summary(&release),
            verdict.err().unwrap_or("no slower")
        );
        result = result.and(verdict);
    }
    Ok(result?)
}

fn summary(outages: &[f64]) -> String {
    let least = outages.iter().copied().fold(f64::MAX, f64::min);
    let most = outages.iter().copied().fold(0.0, f64::max);
    format!("mean {:.0} ms ({least} to {most})", mean(outages))
}
