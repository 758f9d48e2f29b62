//! The service on each host. It greets with the host's MAC address, echoes each byte, and
//! publishes to its subscribers.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use rendezvip_stage::segment::Node;

pub(super) const PORT: u16 = 7001;
/// The request after which a client only waits.
pub(super) const SUBSCRIBE: u8 = b's';

pub(super) struct Server {
    subscribers: Receiver<TcpStream>,
}

impl Server {
    /// Serves on all addresses of the host until the lab ends.
    pub(super) fn start(node: &Node) -> io::Result<Self> {
        let listener = node.host().run(|| TcpListener::bind(("0.0.0.0", PORT)))?;
        let greeting = node.seat().mac();
        let (sender, subscribers) = channel();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let sender = sender.clone();
                thread::spawn(move || serve(stream, &greeting, &sender));
            }
        });
        Ok(Self { subscribers })
    }

    /// Sends each subscriber its only message.
    pub(super) fn publish(&self) {
        for mut stream in self.subscribers.try_iter() {
            // The subscriber reports a missing message.
            let _ = stream.write_all(b"m");
        }
    }
}

fn serve(
    mut stream: TcpStream,
    greeting: &[u8],
    subscribers: &Sender<TcpStream>,
) -> io::Result<()> {
    stream.write_all(greeting)?;
    let mut request = [0];
    loop {
        stream.read_exact(&mut request)?;
        if request == [SUBSCRIBE] {
            let _ = subscribers.send(stream.try_clone()?);
        }
        stream.write_all(&request)?;
    }
}
