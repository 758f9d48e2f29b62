//! Runs the Kubernetes process, and starts it again when it ends or hangs.

use std::io::{self, BufRead as _, BufReader, ErrorKind};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use super::protocol::{self, ALIVE_INTERVAL, COMMAND, Order, RosterNews, Start, Update};
use crate::system::thread;

/// A process that is silent for this time hangs.
const SILENCE: Duration = ALIVE_INTERVAL.saturating_mul(6);
/// The pause before a restart. Each start lists all Services, which loads the API server.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// A handle to the supervising thread. Dropping it ends the process.
#[derive(Debug)]
pub(crate) struct Supervisor {
    inputs: Sender<Input>,
}

enum Input {
    Order(Order),
    Update(Update),
    /// The process sends no more updates, for this reason.
    Lost(&'static str),
    Stop,
}

impl Supervisor {
    /// Starts the process. `deliver` receives its updates.
    pub(crate) fn start(
        start: Start,
        deliver: impl Fn(Update) + Send + 'static,
    ) -> io::Result<Self> {
        let (inputs, inbox) = channel();
        let worker = Worker {
            start,
            orders: Vec::new(),
            inputs: inputs.clone(),
            inbox,
            deliver: Box::new(deliver),
        };
        thread::start("kubernetes", move || worker.run())?;
        Ok(Self { inputs })
    }

    /// Sends an order to the running process, and to each later one. Never blocks.
    pub(crate) fn send(&self, order: Order) {
        let _ = self.inputs.send(Input::Order(order));
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        let _ = self.inputs.send(Input::Stop);
    }
}

struct Worker {
    start: Start,
    /// The latest order of each kind.
    orders: Vec<Order>,
    inputs: Sender<Input>,
    inbox: Receiver<Input>,
    deliver: Box<dyn Fn(Update) + Send>,
}

impl Worker {
    fn run(mut self) {
        loop {
            let cause = match Process::spawn(self.inputs.clone()) {
                Ok(process) => match self.relay(&process) {
                    Some(cause) => cause.to_owned(),
                    None => return,
                },
                Err(error) => format!("cannot start: {error}"),
            };
            let problem = format!("the process `rendezvip {COMMAND}` {cause}");
            (self.deliver)(Update::Roster(RosterNews::Lost(problem.clone())));
            (self.deliver)(Update::ApiServer(Some(problem)));
            std::thread::sleep(RESTART_PAUSE);
            while let Ok(input) = self.inbox.try_recv() {
                match input {
                    Input::Order(order) => self.remember(order),
                    Input::Stop => return,
                    Input::Update(_) | Input::Lost(_) => {}
                }
            }
        }
    }

    /// Passes messages in both directions. Returns why the process is lost, or `None` when the
    /// daemon stops.
    fn relay(&mut self, process: &Process) -> Option<&'static str> {
        process.send(&self.start);
        for order in &self.orders {
            process.send(order);
        }
        loop {
            match self.inbox.recv().ok()? {
                Input::Order(order) => {
                    process.send(&order);
                    self.remember(order);
                }
                Input::Update(Update::Alive) => {}
                Input::Update(update) => {
                    if let Update::Offers(offers) = &update {
                        self.start.offers = offers.clone();
                    }
                    (self.deliver)(update);
                }
                Input::Lost(cause) => return Some(cause),
                Input::Stop => return None,
            }
        }
    }

    fn remember(&mut self, order: Order) {
        if matches!(order, Order::WriteRoster(_)) {
            return;
        }
        let kind = std::mem::discriminant(&order);
        self.orders.retain(|earlier| std::mem::discriminant(earlier) != kind);
        self.orders.push(order);
    }
}

/// A running process. It ends by itself when the socket closes, so it never outlives the daemon.
struct Process {
    child: Child,
    socket: UnixStream,
}

impl Process {
    fn spawn(inputs: Sender<Input>) -> io::Result<Self> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(SILENCE))?;
        socket.set_write_timeout(Some(SILENCE))?;
        let reader = socket.try_clone()?;
        // This path names the daemon's own binary, also after an upgrade has replaced the file.
        let child = Command::new("/proc/self/exe")
            .arg0("rendezvip")
            .arg(COMMAND)
            .stdin(OwnedFd::from(other_end.try_clone()?))
            .stdout(OwnedFd::from(other_end))
            .process_group(0)
            .spawn()?;
        let process = Self { child, socket };
        thread::start("kubernetes_read", move || {
            let cause = read_updates(reader, &inputs);
            let _ = inputs.send(Input::Lost(cause));
        })?;
        Ok(process)
    }

    fn send(&self, message: &impl serde::Serialize) {
        if protocol::write(&self.socket, message).is_err() {
            // The reading thread then reports the loss.
            let _ = self.socket.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads updates until the process is lost, and returns the cause.
fn read_updates(socket: UnixStream, inputs: &Sender<Input>) -> &'static str {
    for line in BufReader::new(socket).lines() {
        let line = match line {
            Ok(line) => line,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return "hangs",
            Err(_) => break,
        };
        let Ok(update) = serde_json::from_str(&line) else {
            return "sent an unreadable message";
        };
        let _ = inputs.send(Input::Update(update));
    }
    "has ended"
}
