//! After how long somebody who was refused may come again.

use std::collections::VecDeque;

/// The longest time, in seconds.
const LONGEST: u64 = 32;

/// Grows while many are refused, and shrinks when few are. Times are seconds of any clock.
#[derive(Debug)]
pub(super) struct Retry {
    after: u64,
    /// When it was last raised.
    raised: Option<u64>,
    /// How many were refused in which second, the latest last.
    refused: VecDeque<(u64, u64)>,
}

impl Default for Retry {
    fn default() -> Self {
        Self { after: 1, raised: None, refused: VecDeque::new() }
    }
}

impl Retry {
    /// Counts somebody who is refused, and says after how many seconds to come again.
    pub(super) fn refuse(&mut self, now: u64) -> u32 {
        match self.refused.back_mut() {
            Some((second, count)) if *second == now => *count += 1,
            _ => {
                self.adapt(now);
                self.refused.push_back((now, 1));
            }
        }
        u32::try_from(self.after).unwrap_or(1)
    }

    fn adapt(&mut self, now: u64) {
        self.refused.retain(|(second, _)| second + LONGEST >= now);
        let lately = self.refused.iter().filter(|(second, _)| second + self.after >= now);
        let count: u64 = lately.map(|(_, count)| count).sum();
        if count >= 3 * self.after && self.raised.is_none_or(|raised| raised + self.after <= now) {
            self.after = (2 * self.after).min(LONGEST);
            self.raised = Some(now);
        } else if count < self.after {
            self.after = (self.after - 1).max(1);
        }
    }
}
