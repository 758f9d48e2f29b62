//! The memory of large HTTP replies: clients share equal parts, and all parts together have a
//! limit.
//!
//! In: texts. Out: bodies that hand them to the socket in small pieces. Not here: routes and their
//! content (`http`).
//!
//! The daemon's memory is locked, and the status of 65,536 VIPs has 10 MB. So slow clients must not
//! hold a copy each.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use http_body::{Frame, SizeHint};

use rendezvip_status::snapshot::{Snapshot, VipStatus};

/// Maximum size of all texts that clients have not read yet. Beyond it, the clients of the oldest
/// text lose their connections.
const MAX_HELD: usize = 48 << 20;

/// Size of the pieces that are copied for the socket.
const PIECE: usize = 16 << 10;

/// A text that clients read. `None` once it had to make room.
#[derive(Debug)]
struct Part(Mutex<Option<String>>);

impl Part {
    fn text(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn len(&self) -> usize {
        self.text().as_ref().map_or(0, String::len)
    }
}

/// The texts that clients are reading. Each is freed when its last client is done.
#[derive(Debug, Default)]
pub(crate) struct Bodies {
    /// Oldest first.
    held: VecDeque<Weak<Part>>,
    /// The VIPs of the latest status.
    vips: Weak<Vec<VipStatus>>,
    /// The JSON of `vips`.
    vips_json: Weak<Part>,
}

impl Bodies {
    /// A body with this text.
    pub(crate) fn text(&mut self, text: String) -> Body {
        Reading::body([self.hold(text)])
    }

    /// The JSON of a status. Clients share the JSON of the VIPs until a VIP changes.
    pub(crate) fn status(&mut self, mut snapshot: Snapshot) -> Body {
        const KEY: &str = "\"vips\":";
        let vips = std::mem::take(&mut snapshot.vips);
        let is_unchanged = self.vips.as_ptr() == Arc::as_ptr(&vips);
        let shared = match self.vips_json.upgrade() {
            Some(part) if is_unchanged && part.len() > 0 => part,
            _ => self.hold(serde_json::to_string(&vips).expect("a status serializes")),
        };
        self.vips = Arc::downgrade(&vips);
        self.vips_json = Arc::downgrade(&shared);
        let rest = snapshot.to_json();
        // JSON escapes the quotes in texts, so only a key matches.
        let (head, tail) = rest.split_once(&format!("{KEY}[]")).expect("a status has VIPs");
        Reading::body([self.hold(format!("{head}{KEY}")), shared, self.hold(tail.to_owned())])
    }

    fn hold(&mut self, text: String) -> Arc<Part> {
        self.held.retain(|part| part.strong_count() > 0);
        // A small text evicts nothing: the limit of connections bounds the memory of small texts.
        let is_large = text.len() > PIECE;
        let mut size = text.len()
            + self.held.iter().filter_map(Weak::upgrade).map(|part| part.len()).sum::<usize>();
        while is_large
            && size > MAX_HELD
            && let Some(oldest) = self.held.pop_front()
        {
            if let Some(part) = oldest.upgrade()
                && let Some(evicted) = part.text().take()
            {
                size -= evicted.len();
            }
        }
        let part = Arc::new(Part(Mutex::new(Some(text))));
        if is_large {
            self.held.push_back(Arc::downgrade(&part));
        }
        part
    }
}

/// The position of one client in its reply.
struct Reading {
    parts: VecDeque<Arc<Part>>,
    /// Bytes of the first part that were sent.
    sent: usize,
    /// Bytes of all parts that were not sent.
    left: usize,
}

impl Reading {
    fn body<const N: usize>(parts: [Arc<Part>; N]) -> Body {
        let left = parts.iter().map(|part| part.len()).sum();
        Body::new(Self { parts: parts.into(), sent: 0, left })
    }

    fn next_piece(&mut self) -> Option<io::Result<Bytes>> {
        loop {
            let part = self.parts.front()?.clone();
            let Some(text) = &*part.text() else {
                return Some(Err(io::ErrorKind::TimedOut.into()));
            };
            if let Some(piece) = text.as_bytes()[self.sent..].chunks(PIECE).next() {
                self.sent += piece.len();
                self.left -= piece.len();
                return Some(Ok(Bytes::copy_from_slice(piece)));
            }
            self.parts.pop_front();
            self.sent = 0;
        }
    }
}

impl http_body::Body for Reading {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(self.next_piece().map(|piece| piece.map(Frame::data)))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: Body) -> Option<usize> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(axum::body::to_bytes(body, usize::MAX)).ok().map(|bytes| bytes.len())
    }

    #[test]
    fn oldest_client_makes_room() {
        const SIZE: usize = MAX_HELD / 2;
        let mut bodies = Bodies::default();
        let [first, second, third] = [(); 3].map(|()| bodies.text("x".repeat(SIZE)));
        assert_eq!([read(first), read(third)], [None, Some(SIZE)]);
        let fourth = bodies.text("x".repeat(SIZE));
        assert_eq!(
            [read(second), read(fourth)],
            [Some(SIZE); 2],
            "a text that was read takes no room"
        );
    }
}
