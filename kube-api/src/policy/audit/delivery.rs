//! Settings for delivering audit events to a backend: mode, batching, throttling and truncation.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::policy::auth::ConfigurationError;

/// The delivery mode of an audit backend, as in upstream's `--audit-log-mode` and `--audit-webhook-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DeliveryMode {
    /// `batch`: events are buffered and sent asynchronously, so requests never wait for them.
    Batch,
    /// `blocking`: a response waits for its events, and is sent even if they cannot be delivered.
    Blocking,
    /// `blocking-strict`: like `blocking`, but a request fails if its `RequestReceived` event cannot be delivered.
    BlockingStrict,
}

impl FromStr for DeliveryMode {
    type Err = ConfigurationError;

    fn from_str(name: &str) -> Result<Self, ConfigurationError> {
        match name {
            "batch" => Ok(Self::Batch),
            "blocking" => Ok(Self::Blocking),
            "blocking-strict" => Ok(Self::BlockingStrict),
            _ => Err(ConfigurationError::UnknownName(format!(
                "invalid audit mode {name:?}, allowed modes are batch, blocking and blocking-strict"
            ))),
        }
    }
}

impl fmt::Display for DeliveryMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Batch => "batch",
            Self::Blocking => "blocking",
            Self::BlockingStrict => "blocking-strict",
        })
    }
}

/// A rate limit for batches of audit events.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Throttle {
    /// The average number of batches per second (QPS).
    pub per_second: f64,
    /// The maximum number of batches sent at once after an idle period.
    pub burst: u32,
}

impl Throttle {
    /// Creates a rate limit from a QPS and a burst size.
    pub fn new(per_second: f64, burst: u32) -> Self {
        Self { per_second, burst }
    }
}

/// Size limits for audit events and batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Truncation {
    /// The maximum size of an event, in bytes. A larger event loses its request and response bodies, and is
    /// dropped if it is still too large.
    pub event_bytes: usize,
    /// The maximum size of a batch, in bytes.
    pub batch_bytes: usize,
}

impl Truncation {
    /// Creates size limits for an event and for a batch, in bytes.
    pub fn new(event_bytes: usize, batch_bytes: usize) -> Self {
        Self { event_bytes, batch_bytes }
    }
}

/// Upstream's limits: 100 KiB per event and 10 MiB per batch.
impl Default for Truncation {
    fn default() -> Self {
        Self::new(100 * 1024, 10 * 1024 * 1024)
    }
}

/// The delivery settings of an audit backend. The batch settings are ignored in the blocking modes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AuditDeliveryConfig {
    /// Whether events are batched or block the request.
    pub mode: DeliveryMode,
    /// The maximum number of buffered events. Further events are dropped. Default: 10,000.
    pub buffer_events: usize,
    /// The maximum total size of buffered events, in bytes. Default: 64 MiB.
    pub buffer_bytes: usize,
    /// The maximum number of events in a batch.
    pub batch_events: usize,
    /// The maximum time that an incomplete batch waits for more events.
    pub batch_wait: Duration,
    /// The rate limit for batches, or `None` for no limit.
    pub throttle: Option<Throttle>,
    /// The size limits for events and batches, or `None` for no limit other than the buffer's. Default: none,
    /// as upstream.
    pub truncation: Option<Truncation>,
}

impl AuditDeliveryConfig {
    /// Returns upstream's defaults for the log backend: every response blocks until its events are written.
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

    /// Returns upstream's defaults for the webhook backend: batches of up to 400 events, sent after at most
    /// 30 seconds and throttled to 10 per second.
    pub fn to_webhook() -> Self {
        Self {
            mode: DeliveryMode::Batch,
            batch_events: 400,
            batch_wait: Duration::from_secs(30),
            throttle: Some(Throttle::new(10.0, 15)),
            ..Self::to_log()
        }
    }

    /// Validates the delivery settings.
    ///
    /// # Errors
    /// Returns upstream's message for the first invalid setting.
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

        // The blocking modes ignore the batch settings.
        if self.mode != DeliveryMode::Batch {
            return Ok(());
        }
        if self.buffer_events == 0 || self.buffer_bytes == 0 {
            return Err(not_positive("buffer size"));
        }
        if self.batch_events == 0 {
            return Err(not_positive("max batch size"));
        }
        if let Some(Throttle { per_second, burst }) = self.throttle {
            if !per_second.is_finite() || per_second <= 0.0 {
                return Err(not_positive("throttle QPS"));
            }
            if burst == 0 {
                return Err(not_positive("throttle burst"));
            }
        }
        Ok(())
    }
}

/// Returns the validation message for a batch setting that must be positive.
fn not_positive(setting: &str) -> String {
    format!("invalid audit batch {setting}, must be a positive number")
}
