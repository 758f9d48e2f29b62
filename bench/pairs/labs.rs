//! Runs each measurement in a lab of its own, in which this binary starts again. The labs are
//! mostly idle, so several run at the same time.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Fallible;
use rendezvip_lab::namespace;

/// One measurement. It enters its lab as JSON, and its outcome returns as JSON.
pub(crate) trait Trial: Serialize + DeserializeOwned {
    /// Tells the process in the lab which type to read.
    const KIND: &str;
    type Outcome: Serialize + DeserializeOwned;

    /// Runs inside the lab.
    fn measure(&self) -> Fallible<Self::Outcome>;
}

/// Runs a trial in a new lab, whose nodes run `binary`.
pub(crate) fn run<T: Trial>(binary: &Path, trial: &T) -> Fallible<T::Outcome> {
    let output = Command::new(binary)
        .args([namespace::ENTER, "--"])
        .arg(std::env::current_exe()?)
        .args([T::KIND, &serde_json::to_string(trial)?])
        .output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// The counterpart of [`run`] inside the lab.
pub(crate) fn print_outcome<T: Trial>(trial: &str) -> Fallible<()> {
    let outcome = serde_json::from_str::<T>(trial)?.measure()?;
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(())
}

/// Calls `work` for each item, on `jobs` threads. The results have the order of the items.
pub(crate) fn side_by_side<T: Sync, R: Send>(
    items: &[T],
    jobs: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let (sender, results) = channel();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let position = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(position) else { return };
                    let _ = sender.send((position, work(item)));
                }
            });
        }
    });
    results.try_iter().collect::<BTreeMap<_, _>>().into_values().collect()
}

/// The first line of `--version`, which keepalived prints on standard error.
pub(crate) fn version(binary: &Path) -> Fallible<String> {
    let output = Command::new(binary).arg("--version").output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", binary.display()))?;
    let text = [output.stdout, output.stderr].concat();
    Ok(String::from_utf8_lossy(&text).lines().next().unwrap_or_default().to_owned())
}
