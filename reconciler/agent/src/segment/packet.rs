//! ARP and neighbour discovery frames to and from one interface, over a packet socket.
//!
//! In: frames to send, frames from neighbours. Out: bytes for `wire`, and the number of frames
//! sent. Not here: the meaning of a frame (`wire`), which ones to send (`announce`), whether they
//! may leave (`fence`: the fence drops them on egress).
//!
//! On a kernel without egress hooks, frames leave by way of `lo`, whose ingress hook drops or
//! forwards them.
//!
//! A filter in the kernel accepts only ARP, VRRP, solicitations, advertisements and the daemon's
//! echoes of this segment, so that the host's other traffic causes no wake-ups.
#![expect(
    unsafe_code,
    reason = "no crate wraps options of packet sockets, or sendmmsg of borrowed frames"
)]

use std::io;
use std::marker::PhantomData;
use std::mem;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::ptr;

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use socket2::{SockFilter, Socket};

use crate::host::fence::rules::{Coverage, mark_of};
use crate::system::error::{HostError, errno};
use crate::system::packet_socket;
use rendezvip_types::name::InterfaceName;
use rendezvip_wire::echo::IDENTIFIER;
use rendezvip_wire::vrrp;

/// Size of the receive buffer. The relevant part of every frame that passes the filter fits.
const FRAME: usize = 2_048;
/// Padding up to the minimum length of Ethernet frames. On a VLAN whose card does not add the tag,
/// Linux 6.1 gives a shorter frame no header in front of the packet, and the fence would let it
/// pass.
static PADDING: [u8; 60] = [0; 60];
/// Frames per system call. The kernel takes at most 1,024 (UIO_MAXIOV).
const BATCH: usize = 512;
/// include/uapi/linux/if_packet.h
const PACKET_IGNORE_OUTGOING: libc::c_int = 23;

// Classic BPF: include/uapi/linux/bpf_common.h, filter.h.
const LOAD_WORD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
const LOAD_HALF: u32 = libc::BPF_LD | libc::BPF_H | libc::BPF_ABS;
const LOAD_BYTE: u32 = libc::BPF_LD | libc::BPF_B | libc::BPF_ABS;
const EQUALS: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
const ANY_BIT: u32 = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;
const RETURN: u32 = libc::BPF_RET | libc::BPF_K;
/// SKF_AD_OFF + SKF_AD_VLAN_TAG: the tag that the kernel has removed from the frame.
const VLAN_TAG: u32 = (-0x1000_i32 + 44).cast_unsigned();
/// SKF_AD_OFF + SKF_AD_VLAN_TAG_PRESENT. On a VLAN interface, Linux 6.1 clears only this flag and
/// leaves the tag's value behind.
const VLAN_TAG_PRESENT: u32 = (-0x1000_i32 + 48).cast_unsigned();

/// Accepts ARP, greetings, beacons, VRRP, ICMPv6 of type 135 and 136, and replies to the daemon's
/// echoes, of this segment alone. ICMP must directly follow a plain IP header. Each step has an
/// operation, the number of steps to skip if it is true and if it is false, and a value.
const FILTER: [(u32, u8, u8, u32); 31] = [
    (LOAD_WORD, 0, 0, VLAN_TAG_PRESENT),
    (EQUALS, 2, 0, 0),
    (LOAD_WORD, 0, 0, VLAN_TAG),
    (ANY_BIT, 26, 0, 0x0fff), // another VLAN is another segment; id 0 is only a priority tag
    (LOAD_WORD, 0, 0, 6),     // VRRP: from a virtual router, to a group whose address ends in 00:12
    (EQUALS, 0, 4, u32::from_be_bytes(vrrp::PREFIX)),
    (LOAD_BYTE, 0, 0, 0),
    (ANY_BIT, 0, 2, 1),
    (LOAD_HALF, 0, 0, 4),
    (EQUALS, 19, 0, 0x0012),
    (LOAD_HALF, 0, 0, 12),
    (EQUALS, 17, 0, super::greetings::ETHERTYPE as u32),
    (EQUALS, 16, 0, 0x0806),
    (EQUALS, 0, 6, 0x0800),
    (LOAD_BYTE, 0, 0, 23),
    (EQUALS, 0, 14, 1),
    (LOAD_BYTE, 0, 0, 34),
    (EQUALS, 0, 12, 0),
    (LOAD_HALF, 0, 0, 38),
    (EQUALS, 9, 10, IDENTIFIER as u32),
    (EQUALS, 0, 9, 0x86dd),
    (LOAD_BYTE, 0, 0, 20),
    (EQUALS, 0, 7, 58),
    (LOAD_BYTE, 0, 0, 54),
    (EQUALS, 4, 0, 135),
    (EQUALS, 3, 0, 136),
    (EQUALS, 0, 3, 129),
    (LOAD_HALF, 0, 0, 58),
    (EQUALS, 0, 1, IDENTIFIER as u32),
    (RETURN, 0, 0, FRAME as u32),
    (RETURN, 0, 0, 0),
];

/// The result of sending a batch of frames.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sent {
    /// Number of frames sent.
    pub sent: usize,
    /// Places in the batch of the frames that the fence or a full queue dropped.
    pub dropped: Vec<usize>,
    /// Number of frames at the end of the batch that were not tried, because the socket's buffer is
    /// full.
    pub left: usize,
}

/// A packet socket on one interface.
#[derive(Debug)]
pub struct PacketSocket {
    socket: Socket,
    /// Sends to `lo`, on a kernel without egress hooks.
    loopback: Option<Socket>,
    name: InterfaceName,
    input: Box<[u8; FRAME]>,
}

impl PacketSocket {
    /// Opens a non-blocking socket on the interface with this name and index. `fence` tells which
    /// frames pass the fence.
    pub fn open(name: &InterfaceName, index: u32, fence: Coverage) -> Result<Self, HostError> {
        let explain = |error: io::Error| {
            HostError::raw("open a packet socket on", name.to_string(), errno(&error))
        };
        let socket = packet_socket::open().map_err(explain)?;
        let filter = FILTER.map(|(code, if_true, if_false, value)| {
            SockFilter::new(code as u16, if_true, if_false, value)
        });
        socket.attach_filter(&filter).map_err(explain)?;
        set_option(&socket, PACKET_IGNORE_OUTGOING, &1_i32).map_err(explain)?;
        let _ = socket.set_recv_buffer_size(1 << 20);
        let _ = socket.set_send_buffer_size(4 << 20);
        packet_socket::bind(&socket, index, libc::ETH_P_ALL as u16).map_err(explain)?;
        let loopback = match fence {
            Coverage::OwnFrames => Some(Self::open_loopback(index).map_err(explain)?),
            Coverage::AllFrames => None,
        };
        Ok(Self { socket, loopback, name: name.clone(), input: Box::new([0; FRAME]) })
    }

    /// Opens a socket on `lo` that marks its frames for the interface with this index.
    fn open_loopback(index: u32) -> io::Result<Socket> {
        let loopback = packet_socket::to_loopback()?;
        let mark = mark_of(index).ok_or(io::ErrorKind::InvalidInput)?;
        loopback.set_mark(mark)?;
        let _ = loopback.set_send_buffer_size(4 << 20);
        Ok(loopback)
    }

    /// Reads the next frame, with its Ethernet header. Returns `None` if no frame is waiting.
    pub fn receive(&mut self) -> Result<Option<&[u8]>, HostError> {
        loop {
            match recv(self.socket.as_raw_fd(), &mut self.input[..], MsgFlags::MSG_DONTWAIT) {
                Ok(length) => return Ok(Some(&self.input[..length])),
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Ok(None),
                Err(error) => {
                    return Err(HostError::raw("receive on", self.name.to_string(), error as i32));
                }
            }
        }
    }

    /// Sends a frame that claims no VIP. It never takes the way over `lo`, which only ARP and ICMP
    /// may leave.
    pub(crate) fn send_directly(&self, frame: &[u8]) -> Result<(), HostError> {
        match Batch::new(&[frame]).send(&self.socket, 0) {
            Ok(_) => Ok(()),
            Err(error) => Err(HostError::raw("send on", self.name.to_string(), error as i32)),
        }
    }

    /// Sends frames in order. A frame that the fence drops does not affect the others. By way of
    /// `lo`, it counts as sent.
    pub fn send<F: AsRef<[u8]>>(&self, frames: &[F]) -> Result<Sent, HostError> {
        let mut outcome = Sent::default();
        for (number, piece) in frames.chunks(BATCH).enumerate() {
            let first = number * BATCH;
            let mut next = 0;
            let mut batch = Batch::new(piece);
            while next < piece.len() {
                match batch.send(self.loopback.as_ref().unwrap_or(&self.socket), next) {
                    Ok(sent) => {
                        outcome.sent += sent;
                        next += sent;
                    }
                    // The call stops at a dropped frame, and returns this error if the frame comes
                    // first.
                    Err(Errno::ENOBUFS) => {
                        outcome.dropped.push(first + next);
                        next += 1;
                    }
                    Err(Errno::EINTR) => {}
                    Err(Errno::EAGAIN) => {
                        outcome.left = frames.len() - first - next;
                        return Ok(outcome);
                    }
                    Err(error) => {
                        return Err(HostError::raw("send on", self.name.to_string(), error as i32));
                    }
                }
            }
        }
        Ok(outcome)
    }
}

impl AsFd for PacketSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Sets an option of level SOL_PACKET.
fn set_option<T: Copy>(socket: &Socket, option: libc::c_int, value: &T) -> io::Result<()> {
    // SAFETY: the pointer is to a value that lives through the call, and the length is its own.
    let answer = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_PACKET,
            option,
            ptr::from_ref(value).cast(),
            mem::size_of::<T>() as libc::socklen_t,
        )
    };
    if answer == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Frames in the form that sendmmsg takes. They are prepared once, however often the call stops on
/// the way.
struct Batch<'a> {
    messages: Vec<libc::mmsghdr>,
    /// The buffers that the messages point to: a frame, and its padding. Never changed, so that the
    /// pointers stay valid.
    _parts: Vec<[libc::iovec; 2]>,
    _frames: PhantomData<&'a [u8]>,
}

impl<'a> Batch<'a> {
    fn new<F: AsRef<[u8]>>(frames: &'a [F]) -> Self {
        let part = |bytes: &[u8]| libc::iovec {
            iov_base: bytes.as_ptr().cast_mut().cast(),
            iov_len: bytes.len(),
        };
        let mut parts: Vec<[libc::iovec; 2]> = frames
            .iter()
            .map(|frame| {
                let bytes = frame.as_ref();
                [part(bytes), part(PADDING.get(bytes.len()..).unwrap_or_default())]
            })
            .collect();
        let messages = parts
            .iter_mut()
            .map(|parts| {
                // SAFETY: mmsghdr has integers and pointers, for which all zero (no address, no
                // control data) is a valid value.
                let mut message: libc::mmsghdr = unsafe { mem::zeroed() };
                message.msg_hdr.msg_iov = parts.as_mut_ptr();
                // The type differs between C libraries.
                message.msg_hdr.msg_iovlen = parts.len() as _;
                message
            })
            .collect();
        Self { messages, _parts: parts, _frames: PhantomData }
    }

    /// Calls sendmmsg once, from the frame at this place on. Returns how many frames were sent
    /// before the first failure, or the error if the first frame failed.
    fn send(&mut self, socket: &Socket, from: usize) -> Result<usize, Errno> {
        let rest = &mut self.messages[from..];
        // SAFETY: each message points to two iovecs in `_parts`, and these to a frame that `'a`
        // keeps and to a constant; all outlive the call, the kernel only reads the frames, and the
        // count is the slice's own.
        let sent = unsafe {
            libc::sendmmsg(
                socket.as_raw_fd(),
                rest.as_mut_ptr(),
                rest.len() as libc::c_uint,
                libc::MSG_DONTWAIT as _,
            )
        };
        Errno::result(sent).map(|sent| sent as usize)
    }
}
