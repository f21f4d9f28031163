//! How events get where they belong.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// When events are handed on, under the names of upstream's flags `--audit-…-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DeliveryMode {
    /// `batch`: they wait in a queue, and no request waits for them.
    Batch,
    /// `blocking`: an answer waits for its events, and is given also if they are lost.
    Blocking,
    /// `blocking-strict`: the same, but a request whose first event is lost is refused.
    BlockingStrict,
}

/// Another word than the name of a mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid audit mode {0:?}, allowed modes are batch, blocking and blocking-strict")]
pub struct UnknownDelivery(String);

const NAMES: [(&str, DeliveryMode); 3] = [
    ("batch", DeliveryMode::Batch),
    ("blocking", DeliveryMode::Blocking),
    ("blocking-strict", DeliveryMode::BlockingStrict),
];

impl FromStr for DeliveryMode {
    type Err = UnknownDelivery;

    fn from_str(name: &str) -> Result<Self, UnknownDelivery> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, mode)| *mode).ok_or_else(|| UnknownDelivery(name.to_owned()))
    }
}

impl fmt::Display for DeliveryMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAMES.iter().find(|(_, mode)| mode == self).map_or("", |(name, _)| name))
    }
}

/// How often batches are handed on.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Throttle {
    /// Batches a second.
    pub per_second: f64,
    /// Batches at once after a pause.
    pub burst: u32,
}

impl Throttle {
    /// So many batches a second, and so many at once after a pause.
    pub fn new(per_second: f64, burst: u32) -> Self {
        Self { per_second, burst }
    }
}

/// What is done about large events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Truncation {
    /// Bytes of an event; a larger one loses the bodies of request and answer, and is lost if it is still too large.
    pub event_bytes: usize,
    /// Bytes of a batch.
    pub batch_bytes: usize,
}

impl Truncation {
    /// At most so many bytes of an event and of a batch.
    pub fn new(event_bytes: usize, batch_bytes: usize) -> Self {
        Self { event_bytes, batch_bytes }
    }
}

/// Upstream's limits: 100 KiB and 10 MiB.
impl Default for Truncation {
    fn default() -> Self {
        Self::new(100 * 1024, 10 * 1024 * 1024)
    }
}

/// How events are handed on. What is about batches means nothing in the blocking modes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Delivery {
    /// Whether requests wait for it.
    pub mode: DeliveryMode,
    /// Events that may wait; what comes when there are so many is lost. Default: 10,000.
    pub buffer_events: usize,
    /// Bytes that they may have together. Default: 64 MiB.
    pub buffer_bytes: usize,
    /// Events in a batch.
    pub batch_events: usize,
    /// How long a batch waits for more events.
    pub batch_wait: Duration,
    /// How fast batches follow each other; `None`: as they come.
    pub throttle: Option<Throttle>,
    /// Limits of events and batches; `None`: none but that of the buffer. Default: none, as upstream.
    pub truncation: Option<Truncation>,
}

impl Delivery {
    /// What upstream does for a log: every answer waits until its events are written.
    pub fn to_log() -> Self {
        Self {
            mode: DeliveryMode::Blocking,
            buffer_events: 10_000,
            buffer_bytes: 64 * 1024 * 1024,
            batch_events: 1,
            batch_wait: Duration::ZERO,
            throttle: None,
            truncation: None,
        }
    }

    /// What upstream does for a webhook: up to 400 events at a time, twice a minute at least and ten times a second at most.
    pub fn to_webhook() -> Self {
        Self {
            mode: DeliveryMode::Batch,
            batch_events: 400,
            batch_wait: Duration::from_secs(30),
            throttle: Some(Throttle::new(10.0, 15)),
            ..Self::to_log()
        }
    }

    /// Whether the settings make sense together.
    ///
    /// # Errors
    /// What does not, in upstream's words.
    pub fn validate(&self) -> Result<(), String> {
        if let Some(Truncation { event_bytes, batch_bytes }) = self.truncation {
            if event_bytes == 0 {
                return Err(format!(
                    "invalid audit truncate max event size {event_bytes}, must be a positive number"
                ));
            }
            if batch_bytes < event_bytes {
                return Err(format!(
                    "invalid audit truncate max batch size {batch_bytes}, must be greater than max event size ({event_bytes})"
                ));
            }
        }
        if self.mode != DeliveryMode::Batch {
            return Ok(());
        }
        let (qps, burst) = self.throttle.map_or((1.0, 1), |throttle| (throttle.per_second, throttle.burst));
        let wrong = [
            ("buffer size", self.buffer_events == 0 || self.buffer_bytes == 0),
            ("max batch size", self.batch_events == 0),
            ("throttle QPS", !(qps > 0.0 && qps.is_finite())),
            ("throttle burst", burst == 0),
        ];
        match wrong.iter().find(|(_, wrong)| *wrong) {
            Some((what, _)) => Err(format!("invalid audit batch {what}, must be a positive number")),
            None => Ok(()),
        }
    }
}
