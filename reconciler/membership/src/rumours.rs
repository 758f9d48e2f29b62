//! Lets the news of a host's death die out.
//!
//! foca passes on everything that is new to it. While hosts keep joining, each of them would hand
//! the names of all dead hosts to the next one, and the lists would grow without end. So a host
//! passes on only the deaths of hosts that it has known.

use chacha20::ChaCha8Rng;
use foca::{
    AccumulatingRuntime, BroadcastHandler, Foca, Header, Identity, Member, Message, PostcardCodec,
    State,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Makes `Foca::apply_many` tell other hosts about the updates.
pub(super) const PASS_ON: bool = true;
/// Makes `Foca::apply_many` change only this host's list.
pub(super) const KEEP_QUIET: bool = false;

/// Gives foca a message, after it has silently noted the deaths of strangers in it.
pub(super) fn receive<T, B>(
    foca: &mut Foca<T, PostcardCodec, ChaCha8Rng, B>,
    message: &[u8],
    runtime: &mut AccumulatingRuntime<T>,
) -> Result<(), foca::Error>
where
    T: Identity + Serialize + DeserializeOwned,
    B: BroadcastHandler<T>,
{
    let mut deaths = deaths_in::<T>(message).unwrap_or_default();
    deaths.retain(|dead| {
        let mut known = foca.iter_membership_state().map(Member::id).chain([foca.identity()]);
        known.all(|host| host.addr() != dead.id().addr())
    });
    if !deaths.is_empty() {
        foca.apply_many(deaths.into_iter(), KEEP_QUIET, &mut *runtime)?;
    }
    foca.handle_data(message, runtime)
}

/// The hosts that a message of foca declares dead. A message has a header, the number of its
/// updates, and these updates.
fn deaths_in<T: DeserializeOwned>(message: &[u8]) -> Option<Vec<Member<T>>> {
    let (header, body) = postcard::take_from_bytes::<Header<T>>(message).ok()?;
    if matches!(header.message, Message::Broadcast) {
        return None;
    }
    let (count, mut updates) = body.split_first_chunk()?;
    let mut deaths = Vec::new();
    for _ in 0..u16::from_be_bytes(*count) {
        let (member, rest) = postcard::take_from_bytes::<Member<T>>(updates).ok()?;
        updates = rest;
        if member.state() == State::Down {
            deaths.push(member);
        }
    }
    Some(deaths)
}
