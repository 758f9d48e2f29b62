//! The client and the service of the test bed. Python would be too slow for them in an emulated
//! machine.
//!
//! ```text
//! probe serve LETTER   sends the letter on each new connection, then echoes; also echoes pings, which are UDP
//! probe client         reads commands: `ping VIP MILLIS`, `open VIP MILLIS BYTES`, `close`, `report`
//! ```

use std::io::{self, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

const PORT: u16 = 9000;

/// A series of pings, or a connection.
struct Flow {
    vip: IpAddr,
    interval: Duration,
    is_ping: bool,
    is_closed: bool,
    server: String,
    error: String,
    answered_at: Instant,
    /// The longest time between two replies since the last report.
    longest_gap: Duration,
}

impl Flow {
    fn note_reply(&mut self) {
        self.longest_gap = self.longest_gap.max(self.answered_at.elapsed());
        self.answered_at = Instant::now();
    }

    /// The fields of `Flow` in client.py, as JSON.
    fn report(&mut self) -> String {
        let silent = self.answered_at.elapsed().saturating_sub(self.interval).as_millis();
        let outage = std::mem::take(&mut self.longest_gap).saturating_sub(self.interval).as_millis().max(silent);
        format!(r#"["{}", {}, "{}", "{}", {outage}, {silent}]"#, self.vip, self.is_ping, self.server, self.error)
    }
}

fn ping(flow: &Mutex<Flow>, vip: IpAddr, interval: Duration) -> io::Result<()> {
    // The socket is not connected, because the service replies from its host's own address.
    let socket = UdpSocket::bind(if vip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    let sender = socket.try_clone()?;
    thread::spawn(move || {
        loop {
            // A request that cannot leave counts as lost.
            let _ = sender.send_to(b"ping", (vip, PORT));
            thread::sleep(interval);
        }
    });
    loop {
        socket.recv(&mut [0; 64])?;
        flow.lock().unwrap().note_reply();
    }
}

fn converse(flow: &Mutex<Flow>, vip: IpAddr, interval: Duration, bytes: usize) -> io::Result<()> {
    let mut stream = TcpStream::connect((vip, PORT))?;
    stream.set_nodelay(true)?;
    let mut letter = [0];
    stream.read_exact(&mut letter)?;
    flow.lock().unwrap().server = char::from(letter[0]).to_string();
    let request: Vec<u8> = (0..251).cycle().take(bytes).collect();
    let mut reply = vec![0; bytes];
    while !flow.lock().unwrap().is_closed {
        stream.write_all(&request)?;
        stream.read_exact(&mut reply)?;
        if reply != request {
            return Err(io::ErrorKind::InvalidData.into());
        }
        flow.lock().unwrap().note_reply();
        thread::sleep(interval);
    }
    Ok(())
}

/// Starts a connection that sends so many bytes at each interval, or pings if there is no number.
fn start(vip: &str, millis: &str, bytes: Option<usize>) -> Arc<Mutex<Flow>> {
    let vip = vip.parse().unwrap();
    let interval = Duration::from_millis(millis.parse().unwrap());
    let flow = Arc::new(Mutex::new(Flow {
        vip,
        interval,
        is_ping: bytes.is_none(),
        is_closed: false,
        server: String::new(),
        error: String::new(),
        answered_at: Instant::now(),
        longest_gap: Duration::ZERO,
    }));
    let shared = Arc::clone(&flow);
    thread::spawn(move || {
        let ended = match bytes {
            Some(bytes) => converse(&shared, vip, interval, bytes),
            None => ping(&shared, vip, interval),
        };
        if let Err(error) = ended {
            shared.lock().unwrap().error = format!("{:?}", error.kind());
        }
    });
    flow
}

fn client() -> io::Result<()> {
    let mut pings = Vec::new();
    let mut connections = Vec::new();
    for line in io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["ping", vip, millis] => pings.push(start(vip, millis, None)),
            ["open", vip, millis, bytes] => connections.push(start(vip, millis, Some(bytes.parse().unwrap()))),
            ["close"] => {
                for flow in connections.drain(..) {
                    flow.lock().unwrap().is_closed = true;
                }
            }
            ["report"] => {
                let flows = pings.iter().chain(&connections);
                let reports: Vec<String> = flows.map(|flow| flow.lock().unwrap().report()).collect();
                println!("[{}]", reports.join(","));
            }
            _ => return Err(io::Error::other(format!("unknown command: {line}"))),
        }
    }
    Ok(())
}

fn serve(letter: u8) -> io::Result<()> {
    let pings = UdpSocket::bind(("::", PORT))?;
    thread::spawn(move || {
        while let Ok((_, client)) = pings.recv_from(&mut [0; 64]) {
            // A reply that cannot leave counts as lost.
            let _ = pings.send_to(b"ping", client);
        }
    });
    for mut stream in TcpListener::bind(("::", PORT))?.incoming().flatten() {
        thread::spawn(move || {
            stream.set_nodelay(true)?;
            stream.write_all(&[letter])?;
            io::copy(&mut &stream, &mut &stream)
        });
    }
    Ok(())
}

fn main() -> io::Result<()> {
    match std::env::args().nth(2) {
        Some(letter) => serve(letter.as_bytes()[0]),
        None => client(),
    }
}
