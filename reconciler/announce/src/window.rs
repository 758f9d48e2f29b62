//! Counts frames in a sliding window, for rate limits that must hold in any second.

use std::collections::VecDeque;
use std::time::Duration;

use rendezvip_types::time::Instant;

/// A second and 5% more, so that frames that leave some milliseconds late exceed no limit.
pub(crate) const WINDOW: Duration = Duration::from_millis(1_050);

/// The frames that left within the last [`WINDOW`].
#[derive(Debug, Default)]
pub(crate) struct Window {
    batches: VecDeque<(Instant, usize)>,
    frames: usize,
}

impl Window {
    /// Counts frames that leave now.
    pub(crate) fn count(&mut self, now: Instant, frames: usize) {
        self.expire(now);
        self.frames += frames;
        match self.batches.back_mut() {
            Some((at, batch)) if *at == now => *batch += frames,
            _ => self.batches.push_back((now, frames)),
        }
    }

    fn expire(&mut self, now: Instant) {
        while let Some((at, batch)) = self.batches.front()
            && *at + WINDOW <= now
        {
            self.frames -= batch;
            self.batches.pop_front();
        }
    }

    /// Number of frames in the window, as of the last call that passed a time.
    pub(crate) const fn frames(&self) -> usize {
        self.frames
    }

    /// Number of frames that may still leave now.
    pub(crate) fn room(&mut self, now: Instant, limit: usize) -> usize {
        self.expire(now);
        limit.saturating_sub(self.frames)
    }

    /// The earliest time at which another frame may leave. A past instant means now.
    pub(crate) fn has_room_at(&self, limit: usize) -> Instant {
        let mut frames = self.frames;
        let mut free_at = Instant::ZERO;
        for (at, batch) in &self.batches {
            if frames < limit {
                break;
            }
            frames -= batch;
            free_at = *at + WINDOW;
        }
        free_at
    }
}
