//! Writes, parses and exchanges netlink messages. A message has a header and attributes, each with
//! a length, a type and a value.
//!
//! Both families, nfnetlink and rtnetlink, use this small writer. Renewals of the lease and the
//! cleanup helper must not allocate memory, and the reader must skip unknown attributes of newer
//! kernels. Format: `man 7 netlink`; include/uapi/linux/netlink.h.
#![expect(missing_docs, reason = "names and fields are those of netlink's own documentation")]

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_sys::{Socket, SocketAddr};

const HEADER: usize = 16;
const ALIGN: usize = 4;
/// NLA_F_NESTED.
const NESTED: u16 = 0x8000;
/// The type without NLA_F_NESTED and NLA_F_NET_BYTEORDER.
const TYPE_MASK: u16 = 0x3fff;

pub(crate) const NLM_F_REQUEST: u16 = libc::NLM_F_REQUEST as u16;
pub const NLM_F_ACK: u16 = libc::NLM_F_ACK as u16;
pub(crate) const NLM_F_DUMP: u16 = libc::NLM_F_DUMP as u16;
pub const NLM_F_CREATE: u16 = libc::NLM_F_CREATE as u16;
pub const NLM_F_EXCL: u16 = libc::NLM_F_EXCL as u16;
pub(crate) const NLM_F_APPEND: u16 = libc::NLM_F_APPEND as u16;
/// The kernel sets this in a dump if something changed since its first part
/// (include/uapi/linux/netlink.h).
const NLM_F_DUMP_INTR: u16 = 0x10;
const NLMSG_ERROR: u16 = libc::NLMSG_ERROR as u16;
const NLMSG_DONE: u16 = libc::NLMSG_DONE as u16;

/// A buffer with messages.
#[derive(Default)]
pub struct Writer {
    bytes: Vec<u8>,
    /// The offset at which the last message begins.
    message: usize,
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

impl Writer {
    pub fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), message: 0 }
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Begins a message. `fixed` is the header of the family after that of netlink.
    pub fn begin(&mut self, kind: u16, flags: u16, sequence: u32, fixed: &[u8]) {
        self.message = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 4]);
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        self.bytes.extend_from_slice(&flags.to_ne_bytes());
        self.bytes.extend_from_slice(&sequence.to_ne_bytes());
        self.bytes.extend_from_slice(&[0; 4]);
        self.bytes.extend_from_slice(fixed);
        self.pad();
    }

    /// Ends the last message.
    pub fn end(&mut self) {
        let length = u32::try_from(self.bytes.len() - self.message).unwrap_or(u32::MAX);
        self.bytes[self.message..self.message + 4].copy_from_slice(&length.to_ne_bytes());
    }

    /// Sets flags of the last message.
    pub(crate) fn add_flags(&mut self, flags: u16) {
        let at = self.message + 6;
        let old = u16::from_ne_bytes([self.bytes[at], self.bytes[at + 1]]);
        self.bytes[at..at + 2].copy_from_slice(&(old | flags).to_ne_bytes());
    }

    fn pad(&mut self) {
        let padded = self.bytes.len().next_multiple_of(ALIGN);
        self.bytes.resize(padded, 0);
    }

    /// Writes an attribute. Its value has at most 65,531 bytes.
    pub fn put(&mut self, kind: u16, value: &[u8]) {
        let length = u16::try_from(value.len() + 4).unwrap_or(u16::MAX);
        self.bytes.extend_from_slice(&length.to_ne_bytes());
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        self.bytes.extend_from_slice(value);
        self.pad();
    }

    /// Writes a string with its final zero byte.
    pub fn put_str(&mut self, kind: u16, value: &str) {
        let length = u16::try_from(value.len() + 5).unwrap_or(u16::MAX);
        self.bytes.extend_from_slice(&length.to_ne_bytes());
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        self.bytes.extend_from_slice(value.as_bytes());
        self.bytes.push(0);
        self.pad();
    }

    /// Writes a number in network byte order, which nfnetlink uses.
    pub(crate) fn put_be32(&mut self, kind: u16, value: u32) {
        self.put(kind, &value.to_be_bytes());
    }

    /// Writes a number in the host's byte order, which rtnetlink uses.
    pub fn put_ne32(&mut self, kind: u16, value: u32) {
        self.put(kind, &value.to_ne_bytes());
    }

    /// Writes an attribute that consists of others.
    pub fn nest(&mut self, kind: u16, content: impl FnOnce(&mut Self)) {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 2]);
        self.bytes.extend_from_slice(&(kind | NESTED).to_ne_bytes());
        content(self);
        let length = u16::try_from(self.bytes.len() - at).unwrap_or(u16::MAX);
        self.bytes[at..at + 2].copy_from_slice(&length.to_ne_bytes());
    }
}

/// A message from the kernel.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    pub kind: u16,
    pub flags: u16,
    pub sequence: u32,
    pub port: u32,
    /// Everything after the header of netlink.
    pub body: &'a [u8],
}

/// Kinds of messages that all netlink families share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// The answer to the message with this sequence number: 0 or an errno.
    Answer(i32),
    /// The end of a dump: 0 or an errno.
    Done(i32),
    /// A message of the family.
    Payload,
}

impl Message<'_> {
    pub fn control(&self) -> Control {
        let errno =
            || ne32(self.body).map_or(0, |code| code.cast_signed().unsigned_abs().cast_signed());
        match self.kind {
            NLMSG_ERROR => Control::Answer(errno()),
            NLMSG_DONE => Control::Done(errno()),
            _ => Control::Payload,
        }
    }
}

/// The first four bytes as a number of the host's byte order.
pub fn ne32(bytes: &[u8]) -> Option<u32> {
    Some(u32::from_ne_bytes(bytes.get(..4)?.try_into().ok()?))
}

/// The messages in a datagram, up to the first truncated one.
pub fn messages(mut bytes: &[u8]) -> impl Iterator<Item = Message<'_>> {
    std::iter::from_fn(move || {
        let length = ne32(bytes)? as usize;
        if length < HEADER || length > bytes.len() {
            return None;
        }
        let (message, _) = bytes.split_at(length);
        bytes = bytes.get(length.next_multiple_of(ALIGN)..).unwrap_or_default();
        Some(Message {
            kind: u16::from_ne_bytes([message[4], message[5]]),
            flags: u16::from_ne_bytes([message[6], message[7]]),
            sequence: ne32(&message[8..])?,
            port: ne32(&message[12..])?,
            body: &message[HEADER..],
        })
    })
}

/// The attributes in a value, up to the first truncated one, each with its type without flags.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(bytes.get(..2)?.try_into().ok()?));
        if length < 4 || length > bytes.len() {
            return None;
        }
        let kind = u16::from_ne_bytes([bytes[2], bytes[3]]) & TYPE_MASK;
        let value = &bytes[4..length];
        bytes = bytes.get(length.next_multiple_of(ALIGN)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// The value of the first attribute of a type.
pub fn attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(found, _)| *found == kind).map(|(_, value)| value)
}

/// A string attribute without its final zero byte.
pub fn text(value: &[u8]) -> Option<&str> {
    let end = value.iter().position(|b| *b == 0).unwrap_or(value.len());
    std::str::from_utf8(&value[..end]).ok()
}

/// An IPv4 or IPv6 address, by its length.
pub fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => Some(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).into()),
        16 => Some(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).into()),
        _ => None,
    }
}

/// Repeats a dump until nothing changed during it. Ends with the last error if that happens every
/// time, so that a busy host does not look like a hanging one.
pub(crate) fn until_complete<T, E>(
    errno: impl Fn(&E) -> Option<i32>,
    mut read: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    const TRIES: usize = 50;
    for _ in 1..TRIES {
        match read() {
            Err(error) if errno(&error) == Some(libc::EINTR) => {}
            done => return done,
        }
    }
    read()
}

/// A netlink socket, with the port number that identifies it in the kernel.
pub struct Channel {
    socket: Socket,
    port: u32,
    sequence: u32,
    /// The buffer for requests.
    pub(in crate::host) request: Writer,
    input: Vec<u8>,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "netlink port {}", self.port)
    }
}

/// The maximum size of a datagram in a dump.
const INPUT: usize = 64 * 1024;

impl Channel {
    /// Opens a socket for a protocol. It is closed on exec, so that no child process keeps its
    /// tables alive.
    pub fn open(protocol: i32) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        let port = socket.bind_auto()?.port_number();
        // Otherwise an error would contain the whole request, up to 64 KiB.
        socket.set_cap_ack(true)?;
        Ok(Self {
            socket,
            port,
            sequence: 1,
            request: Writer::with_capacity(4096),
            input: vec![0; INPUT],
        })
    }

    /// Makes the kernel close this socket early when the process dies, if a descriptor is free.
    pub(crate) fn closing_early(mut self) -> Self {
        if let Ok(duplicate) = crate::system::descriptors::closing_early(&self.socket) {
            self.socket = Socket::from(duplicate);
        }
        self
    }

    pub(crate) fn socket(&self) -> &Socket {
        &self.socket
    }

    pub(crate) fn port(&self) -> u32 {
        self.port
    }

    /// Reserves `count` sequence numbers, and returns the first.
    pub fn skip(&mut self, count: u32) -> u32 {
        let first = self.sequence;
        // Starts again well below the maximum, so that no reserved range wraps around.
        self.sequence = if first > u32::MAX / 2 { 1 } else { first + count };
        first
    }

    /// Joins a multicast group.
    pub(crate) fn join(&mut self, group: u32) -> io::Result<()> {
        self.socket.add_membership(group)
    }

    pub fn send(&self, bytes: &[u8]) -> io::Result<()> {
        loop {
            match self.socket.send_to(bytes, &SocketAddr::new(0, 0), 0) {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads a datagram. Returns None if none waits: the kernel answers during the send.
    pub fn receive(&mut self) -> io::Result<Option<&[u8]>> {
        match self.socket.recv(&mut self.input, libc::MSG_DONTWAIT) {
            Ok(length) => Ok(Some(&self.input[..length.min(INPUT)])),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Discards all waiting datagrams.
    pub(crate) fn drain(&mut self) {
        // An error (ENOBUFS) is reported once and cleared by reading it.
        while !matches!(self.receive(), Ok(None)) {}
    }

    /// Requests larger buffers for sending and receiving. The kernel may grant less.
    pub(crate) fn set_buffers(&self, send: usize, receive: usize) {
        use nix::sys::socket::{setsockopt, sockopt};
        if setsockopt(&self.socket, sockopt::SndBufForce, &send).is_err() {
            let _ = setsockopt(&self.socket, sockopt::SndBuf, &send);
        }
        if setsockopt(&self.socket, sockopt::RcvBufForce, &receive).is_err() {
            let _ = setsockopt(&self.socket, sockopt::RcvBuf, &receive);
        }
    }

    /// Maximum number of bytes in a send (`netlink_sendmsg` refuses more than the buffer size minus
    /// 32).
    pub(crate) fn send_limit(&self) -> usize {
        nix::sys::socket::getsockopt(&self.socket, nix::sys::socket::sockopt::SndBuf)
            .map_or(64 * 1024, |size| size.saturating_sub(64))
    }

    /// Requests a dump without a filter, and passes the body of each entry to `each`. Fails as
    /// [`Self::ask`] does.
    pub fn list(&mut self, kind: u16, fixed: &[u8], mut each: impl FnMut(&[u8])) -> io::Result<()> {
        self.ask(kind, NLM_F_DUMP, fixed, |_| (), |message| each(message.body))
    }

    /// Sends a request and passes each message of the answer to `each`. `flags` is NLM_F_DUMP for a
    /// list, or else NLM_F_ACK. Returns EINTR if a list changed meanwhile: entries may be missing,
    /// so the caller repeats the request ([`until_complete`]). EPROTO means that the kernel did not
    /// answer.
    pub fn ask(
        &mut self,
        kind: u16,
        flags: u16,
        fixed: &[u8],
        attributes: impl FnOnce(&mut Writer),
        mut each: impl FnMut(Message<'_>),
    ) -> io::Result<()> {
        self.drain();
        let sequence = self.skip(1);
        self.request.clear();
        self.request.begin(kind, NLM_F_REQUEST | flags, sequence, fixed);
        attributes(&mut self.request);
        self.request.end();
        self.send(self.request.bytes())?;
        let mut is_complete = true;
        loop {
            let Some(datagram) = self.receive()? else {
                return Err(io::Error::from_raw_os_error(libc::EPROTO));
            };
            for message in messages(datagram).filter(|message| message.sequence == sequence) {
                is_complete &= message.flags & NLM_F_DUMP_INTR == 0;
                match message.control() {
                    Control::Payload => each(message),
                    Control::Done(0) | Control::Answer(0) if is_complete => return Ok(()),
                    Control::Done(0) | Control::Answer(0) => {
                        return Err(io::Error::from_raw_os_error(libc::EINTR));
                    }
                    Control::Done(errno) | Control::Answer(errno) => {
                        return Err(io::Error::from_raw_os_error(errno));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn written_messages_are_read_back() {
        let mut writer = Writer::default();
        writer.begin(7, NLM_F_REQUEST, 9, &[5, 0, 0, 0]);
        writer.put_str(1, "abc");
        writer.nest(2, |writer| writer.put_be32(3, 0x0102_0304));
        writer.end();
        writer.begin(8, 0, 10, &[]);
        writer.end();
        let read: Vec<Message<'_>> = messages(writer.bytes()).collect();
        assert_eq!((read.len(), read[0].kind, read[0].sequence, read[1].kind), (2, 7, 9, 8));
        let inside = &read[0].body[4..];
        assert_eq!(attribute(inside, 1).and_then(text), Some("abc"));
        assert_eq!(attribute(attribute(inside, 2).unwrap(), 3), Some(&[1, 2, 3, 4][..]));
    }

    #[test]
    fn changed_lists_are_read_again() {
        let mut tries = 0;
        let read = until_complete(
            |errno| Some(*errno),
            || {
                tries += 1;
                if tries < 3 { Err(libc::EINTR) } else { Ok(tries) }
            },
        );
        assert_eq!(read, Ok(3));
        assert_eq!(
            until_complete(|errno| Some(*errno), || Err::<(), _>(libc::EPERM)),
            Err(libc::EPERM)
        );
    }

    proptest! {
        #[test]
        fn reader_accepts_any_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            for message in messages(&bytes) {
                let _ = message.control();
                for (_, value) in attributes(message.body) {
                    let _ = text(value);
                    let _ = attributes(value).count();
                }
            }
            prop_assert!(attributes(&bytes).count() <= bytes.len());
        }
    }
}
