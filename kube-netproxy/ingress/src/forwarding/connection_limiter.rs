//! Limits open connections, and ends the oldest ones when there is no room for another.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How many connections are told to end at a time, and how long to wait for one of them before telling more.
const EVICTION_BATCH: usize = 32;
const EVICTION_INTERVAL: Duration = Duration::from_millis(20);
/// A connection is spared this long, so that it can send its first request. During a flood of idle connections, each
/// client waits about as long in the listen backlog.
const MIN_AGE: Duration = Duration::from_millis(500);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// One in this many of the permitted connections gets large buffers.
const LARGE_BUFFER_SHARE: usize = 32;

/// The size of a connection's buffers. Large ones are faster, but the memory would not suffice if all had them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BufferSize {
    Large,
    Small,
}

impl BufferSize {
    /// The size of a small buffer or flow-control window. It also bounds the head of an HTTP/1.1 response.
    pub(crate) const SMALL_BYTES: u32 = 64 * 1024;

    pub(crate) fn for_load(open: usize, limit: usize) -> Self {
        if open > limit / LARGE_BUFFER_SHARE { Self::Small } else { Self::Large }
    }
}

pub(crate) struct ConnectionLimiter {
    limit: usize,
    permits: Arc<Semaphore>,
    open: Mutex<OpenConnections>,
    /// Turns a connection's number into an ID that is unique among proxies and across restarts.
    id_hasher: RandomState,
}

#[derive(Default)]
struct OpenConnections {
    /// The connections that have not been told to end, by ascending number.
    evictable: BTreeMap<u64, EvictableConnection>,
    last_number: u64,
    last_warning: Option<Instant>,
}

struct EvictableConnection {
    accepted_at: Instant,
    shutdown: CancellationToken,
}

/// A connection's share of the limit, which is released on drop.
pub(crate) struct ConnectionSlot {
    pub(crate) random_id: u128,
    pub(crate) buffers: BufferSize,
    number: u64,
    limiter: Arc<ConnectionLimiter>,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionLimiter {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(limit.clamp(1, Semaphore::MAX_PERMITS)));
        Arc::new(Self { limit, permits, open: Mutex::default(), id_hasher: RandomState::new() })
    }

    /// Waits for room for a connection. Once `shutdown` is cancelled, that connection must close as soon as it
    /// has no request in flight.
    pub(crate) async fn acquire(self: &Arc<Self>, shutdown: CancellationToken) -> ConnectionSlot {
        let permit = loop {
            if let Ok(permit) = self.permits.clone().try_acquire_owned() {
                break permit;
            }
            self.evict_oldest();
            if let Ok(Ok(permit)) = timeout(EVICTION_INTERVAL, self.permits.clone().acquire_owned()).await {
                break permit;
            }
        };

        let mut open = self.open.lock();
        open.last_number += 1;
        let number = open.last_number;
        open.evictable.insert(number, EvictableConnection { accepted_at: Instant::now(), shutdown });

        // This connection already holds a permit, but does not count toward the load that sizes its own buffers.
        let others = self.limit.saturating_sub(self.permits.available_permits() + 1);
        ConnectionSlot {
            random_id: self.random_id(number),
            buffers: BufferSize::for_load(others, self.limit),
            number,
            limiter: self.clone(),
            _permit: permit,
        }
    }

    /// Derives the ID of a connection. A hash has only 64 bits, so each half is hashed with its own suffix.
    fn random_id(&self, number: u64) -> u128 {
        let high = u128::from(self.id_hasher.hash_one((number, 0_u8)));
        let low = u128::from(self.id_hasher.hash_one((number, 1_u8)));
        (high << u64::BITS) | low
    }

    fn evict_oldest(&self) {
        let mut open = self.open.lock();
        if open.last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            open.last_warning = Some(Instant::now());
            tracing::warn!(
                limit = self.limit,
                "the ingress is at its connection limit, closing idle connections"
            );
        }
        for _ in 0..EVICTION_BATCH {
            let Some(oldest) = open.evictable.first_entry() else { break };
            if oldest.get().accepted_at.elapsed() < MIN_AGE {
                break;
            }
            oldest.remove().shutdown.cancel();
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.limiter.open.lock().evictable.remove(&self.number);
    }
}
