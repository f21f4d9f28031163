//! Events that are gone: counted, and said without flooding the log.

use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The least time between two lines in the log about the same part.
const PAUSE: Duration = Duration::from_secs(10);

/// What one sink has lost, by the part of it that did.
#[derive(Debug, Default)]
pub(super) struct Losses(Mutex<Vec<Loss>>);

#[derive(Debug)]
struct Loss {
    part: &'static str,
    events: u64,
    /// When this was last said.
    said: Option<Instant>,
}

impl Losses {
    pub(super) fn add(&self, part: &'static str, events: usize, why: &dyn Display) {
        let (total, speak) = {
            let mut losses = self.0.lock();
            let at = losses.iter().position(|loss| loss.part == part).unwrap_or(losses.len());
            if at == losses.len() {
                losses.push(Loss { part, events: 0, said: None });
            }
            let Some(loss) = losses.get_mut(at) else { return };
            loss.events += events as u64;
            let speak = loss.said.is_none_or(|said| said.elapsed() >= PAUSE);
            if speak {
                loss.said = Some(Instant::now());
            }
            (loss.events, speak)
        };
        if speak {
            tracing::error!(part, total, error = %why, "dropping audit events");
        }
    }

    pub(super) fn all(&self) -> Vec<(&'static str, u64)> {
        self.0.lock().iter().map(|loss| (loss.part, loss.events)).collect()
    }
}
