//! Replays a recording: a new engine with the same events must take the same decisions.

use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::Engine;
use super::recording::{
    Decided, Ending, EngineConfig, Entry, Reader, Unreadable, decided, describe_event,
    describe_step,
};
use rendezvip_types::time::Instant;

/// About 146,000 years. The player rejects later times, so that time arithmetic cannot overflow.
const LATEST: Instant = Instant::from_micros(1 << 62);
/// Minimum heartbeat. A shorter one is invalid, and would make the engine spin.
const MIN_HEARTBEAT: Duration = Duration::from_millis(1);

/// Replays a recording step by step.
#[derive(Debug)]
pub struct Player<R> {
    reader: Reader<R>,
    config: EngineConfig,
    engine: Engine,
    now: Instant,
    steps: u64,
}

/// A step that was replayed.
#[derive(Debug)]
pub struct Played {
    /// Its number, from 1.
    pub number: u64,
    /// The time since the construction of the engine.
    pub at: Duration,
    /// A short description of the event.
    pub event: String,
    /// The recorded decisions. None if the event crashed the daemon.
    pub then: Option<Vec<Decided>>,
    /// The decisions of this engine. None if it panics.
    pub now: Option<Vec<Decided>>,
    /// This engine's decisions and log notes as text, without datagrams and lease renewals.
    pub shown: String,
}

impl Played {
    /// Whether this engine decides the same. A panic at the event that crashed the recorded engine
    /// counts as the same.
    pub fn is_same(&self) -> bool {
        // Compare only the checksums, because descriptions may differ between versions.
        let checksums = |decided: &Option<Vec<Decided>>| {
            decided.as_ref().map(|decided| decided.iter().map(|one| one.check).collect::<Vec<_>>())
        };
        checksums(&self.then) == checksums(&self.now)
    }
}

/// The next entry of a recording.
#[derive(Debug)]
pub enum Next {
    /// A step was replayed.
    Step(Box<Played>),
    /// The recording ends.
    End(Ending),
}

impl<R: Read> Player<R> {
    /// Reads the configuration and constructs the engine.
    pub fn open(from: R) -> Result<Self, Unreadable> {
        let (reader, config) = Reader::open(from)?;
        // A file may contain values that no node has.
        let invalid = || Unreadable::Damaged(reader.position());
        if config.incarnation.at > LATEST || config.timing.heartbeat < MIN_HEARTBEAT {
            return Err(invalid());
        }
        let engine = catch_unwind(|| config.build()).map_err(|_| invalid())?;
        Ok(Self { reader, now: config.incarnation.at, config, engine, steps: 0 })
    }

    /// The configuration of the recorded engine.
    pub const fn config(&self) -> &EngineConfig {
        &self.config
    }

    /// Number of steps replayed so far.
    pub const fn steps(&self) -> u64 {
        self.steps
    }

    /// Time since the construction of the engine.
    pub fn span(&self) -> Duration {
        self.now.since(self.config.incarnation.at)
    }

    /// Replays the next step. Do not call this again after the engine has panicked.
    pub fn play(&mut self) -> Result<Next, Unreadable> {
        let (after, event, then) = match self.reader.entry()? {
            Entry::End(ending) => return Ok(Next::End(ending)),
            Entry::Step { after, event, decided } => (after, event, decided),
        };
        self.now = self.now + Duration::from_micros(after);
        if self.now > LATEST {
            return Err(Unreadable::Damaged(self.reader.position()));
        }
        self.steps += 1;
        let description = describe_event(&event);
        let before = self.engine.host();
        let step = catch_unwind(AssertUnwindSafe(|| self.engine.step(self.now, event))).ok();
        let has_host_states = self.reader.has_host_states();
        let replayed = step.as_ref().map(|step| {
            // Formats 1 and 2 record no host states. Comparing the new state with itself leaves
            // only the actions.
            let baseline = if has_host_states { &before } else { &step.host };
            decided(self.now, baseline, step)
        });
        Ok(Next::Step(Box::new(Played {
            number: self.steps,
            at: self.span(),
            event: description,
            then,
            now: replayed,
            shown: step.map(|step| describe_step(self.now, &before, &step)).unwrap_or_default(),
        })))
    }
}
