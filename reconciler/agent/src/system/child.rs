//! Runs a child process with a time limit.
//!
//! In: a command, its input, a limit. Out: its output, or the reason why it failed. Not here: the
//! jobs of git, whose limit depends on their progress (`source::git`).

use std::io::{self, Read, Write as _};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;

use super::{clock, foreign_text, thread};
use rendezvip_manifest::diagnostic::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of bytes that are kept from the end of standard output, and of standard error.
const MAX_OUTPUT: usize = 16 << 20;
const MAX_ERRORS: usize = 16 << 10;
/// Maximum number of characters in an error. The filter needs the whole line, so it runs first.
const MAX_SHOWN: usize = 512;
/// Maximum number of bytes read at once, so that a child that writes without end still meets its
/// limit. A pipe holds fewer (pipe(7)).
const MAX_READ: u64 = 1 << 20;

/// How to run a child.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Run<'a> {
    /// The child and its process group are killed after this time.
    pub limit: Duration,
    /// The child's standard input.
    pub input: &'a [u8],
    /// Kills the child before the limit.
    pub cancelled: Option<&'a AtomicBool>,
    /// Processes that the child started in the background survive its exit.
    pub spares_background: bool,
    /// Texts that an error must not repeat.
    pub secrets: &'a [String],
}

impl Run<'_> {
    /// Waits for the command. Returns its standard output if the command pipes it. An error names
    /// the program, and ends with the last line of its standard error.
    pub(crate) fn output(self, command: &mut Command) -> Result<Vec<u8>, String> {
        let program = command.get_program().to_string_lossy().into_owned();
        let failed = |error: io::Error| format!("{program}: {error}");
        let mut child = command
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(failed)?;
        let group = Pid::from_raw(child.id().cast_signed());
        let mut stdin = child.stdin.take().filter(|pipe| set_flags(pipe, OFlag::O_NONBLOCK));
        let mut input = self.input;
        let mut output = Tail::of(child.stdout.take(), MAX_OUTPUT);
        let mut errors = Tail::of(child.stderr.take(), MAX_ERRORS);
        let deadline = clock::now() + self.limit;
        let is_late = loop {
            // The child may ignore its input.
            if let Some(pipe) = &mut stdin
                && let Ok(written) = pipe.write(input)
            {
                input = &input[written..];
            }
            if input.is_empty() {
                // Closing the pipe tells the child that the input is complete.
                stdin = None;
            }
            // WNOWAIT keeps the process id reserved, so that killpg cannot hit another group.
            let state = waitid(
                Id::Pid(group),
                WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT,
            );
            output.read();
            errors.read();
            if !matches!(state, Ok(WaitStatus::StillAlive)) {
                break false;
            }
            if clock::now() >= deadline
                || self.cancelled.is_some_and(|it| it.load(Ordering::Relaxed))
            {
                break true;
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        if is_late || !self.spares_background {
            let _ = killpg(group, Signal::SIGKILL);
        } else {
            errors.discard_rest();
        }
        let status = child.wait().map_err(failed)?;
        let cause = match (status.code(), status.signal()) {
            _ if is_late => format!("did not end within {} ms", self.limit.as_millis()),
            (Some(0), _) => return Ok(output.bytes),
            (Some(code), _) => format!("exited with {code}"),
            (None, signal) => format!("was ended by signal {}", signal.unwrap_or_default()),
        };
        Err(format!("{program} {cause}{}", errors.last_line(self.secrets)))
    }
}

fn set_flags(pipe: &impl AsFd, flags: OFlag) -> bool {
    fcntl(pipe, FcntlArg::F_SETFL(flags)).is_ok()
}

/// The end of what a child writes to a pipe.
struct Tail<P> {
    /// None once the pipe is read to its end.
    pipe: Option<P>,
    bytes: Vec<u8>,
    max: usize,
}

impl<P: Read + AsFd + Send + 'static> Tail<P> {
    fn of(pipe: Option<P>, max: usize) -> Self {
        Self {
            pipe: pipe.filter(|pipe| set_flags(pipe, OFlag::O_NONBLOCK)),
            bytes: Vec::new(),
            max,
        }
    }

    /// Empties the pipe. A child with a full pipe would wait.
    fn read(&mut self) {
        let Some(pipe) = &mut self.pipe else { return };
        let count = pipe.take(MAX_READ).read_to_end(&mut self.bytes);
        let is_at_end = count.is_ok_and(|count| (count as u64) < MAX_READ);
        if is_at_end {
            self.pipe = None;
        }
        self.bytes.drain(..self.bytes.len().saturating_sub(self.max));
    }

    /// Keeps the pipe open for background processes, which would otherwise die of SIGPIPE.
    fn discard_rest(&mut self) {
        if let Some(mut pipe) = self.pipe.take().filter(|pipe| set_flags(pipe, OFlag::empty())) {
            let _ = thread::start("discard", move || _ = io::copy(&mut pipe, &mut io::sink()));
        }
    }

    /// `: ` and the last line, or nothing.
    fn last_line(&self, secrets: &[String]) -> String {
        let text = foreign_text::filtered(&self.bytes, secrets);
        let Some(line) = text.lines().map(str::trim).rfind(|line| !line.is_empty()) else {
            return String::new();
        };
        let start = line.char_indices().rev().nth(MAX_SHOWN - 1).map_or(0, |(at, _)| at);
        format!(": {}", printable(&line[start..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdout(Stdio::piped());
        command
    }

    #[test]
    fn input_may_exceed_a_pipe() {
        let input = vec![b'x'; 300_000];
        let run = Run { limit: LIMIT, input: &input, ..Run::default() };
        assert!(run.output(&mut shell("cat")).is_ok_and(|output| output == input));
        assert_eq!(run.output(&mut shell("true")), Ok(Vec::new()));
    }

    #[test]
    fn endless_output_meets_the_limit() {
        let result = Run { limit: Duration::from_millis(100), ..Run::default() }
            .output(&mut shell("yes >&2"));
        assert!(
            result.as_ref().is_err_and(|reason| reason.starts_with("sh did not end within 100 ms")),
            "{result:?}"
        );
    }

    /// A hook may start a service, which writes to the standard error that it inherited.
    #[test]
    fn spared_process_can_still_write() {
        let directory = tempfile::tempdir().unwrap();
        let mut command =
            shell("(while [ ! -e go ]; do sleep 0.02; done; echo up >&2; touch done) >/dev/null &");
        let run = Run { limit: LIMIT, spares_background: true, ..Run::default() };
        assert_eq!(run.output(command.current_dir(&directory)), Ok(Vec::new()));
        std::fs::write(directory.path().join("go"), "").unwrap();
        let mut wait = shell("while [ ! -e done ]; do sleep 0.02; done");
        assert_eq!(run.output(wait.current_dir(&directory)), Ok(Vec::new()));
    }
}
