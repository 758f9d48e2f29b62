//! Limits for incoming TCP connections, so that clients that keep them open cannot use up the
//! daemon's file descriptors.
//!
//! In: a listener, a maximum number. Out: connections that end after a minute, or earlier when a
//! new one needs the place.
//! Not here: HTTP (`http`, `webhook`).

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

/// Maximum duration of a connection. Every answer takes far less.
const MAX_DURATION: Duration = Duration::from_secs(60);

/// A listener that keeps at most `max` connections open. A new one ends the oldest.
pub(crate) struct LimitedListener {
    listener: TcpListener,
    max: usize,
    /// One sender for each connection, oldest first. Dropping it ends the connection.
    open: VecDeque<oneshot::Sender<Infallible>>,
}

impl LimitedListener {
    /// Takes over a non-blocking listener. Must run inside a tokio runtime.
    pub(crate) fn new(listener: std::net::TcpListener, max: usize) -> io::Result<Self> {
        Ok(Self { listener: TcpListener::from_std(listener)?, max, open: VecDeque::new() })
    }
}

impl axum::serve::Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    self.open.retain(|connection| !connection.is_closed());
                    if self.open.len() >= self.max {
                        self.open.pop_front();
                    }
                    let (place, replaced) = oneshot::channel();
                    self.open.push_back(place);
                    let timeout = Box::pin(sleep(MAX_DURATION));
                    return (LimitedStream { stream, timeout, replaced, has_ended: false }, peer);
                }
                // Usually EMFILE: wait for a free file descriptor.
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A connection with a time limit. Reads and writes fail with `TimedOut` once it has ended.
pub(crate) struct LimitedStream {
    stream: TcpStream,
    timeout: Pin<Box<Sleep>>,
    /// Ready when a newer connection takes the place of this one.
    replaced: oneshot::Receiver<Infallible>,
    has_ended: bool,
}

impl LimitedStream {
    fn poll_ended(&mut self, context: &mut Context<'_>) -> bool {
        self.has_ended = self.has_ended
            || self.timeout.as_mut().poll(context).is_ready()
            || Pin::new(&mut self.replaced).poll(context).is_ready();
        self.has_ended
    }
}

fn timed_out<T>() -> Poll<io::Result<T>> {
    Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.poll_ended(context) {
            return timed_out();
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.poll_ended(context) {
            return timed_out();
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.poll_ended(context) {
            return timed_out();
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
