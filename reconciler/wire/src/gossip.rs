//! The payload of a datagram that carries a message of foca and no heartbeat.

/// The first bytes of such a payload. A heartbeat begins with a byte of flags and a 32-bit varint,
/// whose fifth byte cannot be 0xff. So no build takes the payload for a heartbeat.
const MARK: [u8; 6] = [0xff; 6];

/// Maximum length of a message. It has room for three of the longest names, and fits in one frame
/// with its envelope.
pub const MAX_MESSAGE: usize = 1_000;

/// The payload for a message.
pub fn payload(message: &[u8]) -> Vec<u8> {
    [&MARK, message].concat()
}

/// The message in a payload; `None` for any other payload.
pub fn message(payload: &[u8]) -> Option<&[u8]> {
    payload.strip_prefix(&MARK).filter(|message| message.len() <= MAX_MESSAGE)
}
