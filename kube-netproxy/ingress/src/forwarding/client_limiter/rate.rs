//! Leaky buckets by client address, which admit what nginx's `limit_req` does with `nodelay`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use tokio::time::Instant;

use super::LimitExceeded;

/// The maximum number of clients that one Ingress remembers. Refusing further ones instead would let a client with
/// many addresses lock out all new clients.
pub(super) const MAX_CLIENTS: usize = 28_000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Rates {
    pub(crate) per_second: Option<NonZeroU32>,
    pub(crate) per_minute: Option<NonZeroU32>,
    /// A client may be ahead of a rate by this many of its periods.
    pub(crate) burst_multiplier: u32,
}

/// The times at which a client's two buckets will be empty.
#[derive(Debug, Clone, Copy)]
struct Buckets {
    per_second: Instant,
    per_minute: Instant,
}

/// The buckets of recent clients. Dropping a whole generation forgets the least recent ones without a search.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    current: HashMap<IpAddr, Buckets>,
    previous: HashMap<IpAddr, Buckets>,
}

impl Rates {
    pub(super) fn is_limited(self) -> bool {
        self.per_second.is_some() || self.per_minute.is_some()
    }

    /// Returns the buckets with one more request, unless either would overflow.
    fn add_request(self, mut buckets: Buckets, now: Instant) -> Result<Buckets, LimitExceeded> {
        if let Some(rate) = self.per_second {
            buckets.per_second = self.fill(buckets.per_second, rate, Duration::from_secs(1), now)?;
        }
        if let Some(rate) = self.per_minute {
            buckets.per_minute = self.fill(buckets.per_minute, rate, Duration::from_secs(60), now)?;
        }
        Ok(buckets)
    }

    /// Adds a request to a bucket that leaks `rate` requests per `period`, and returns when it will then be empty.
    fn fill(
        self,
        empty_at: Instant,
        rate: NonZeroU32,
        period: Duration,
        now: Instant,
    ) -> Result<Instant, LimitExceeded> {
        let backlog = empty_at.saturating_duration_since(now);
        if backlog > period.saturating_mul(self.burst_multiplier) {
            return Err(LimitExceeded);
        }
        Ok(now + backlog + period / rate.get())
    }
}

impl RateLimiter {
    /// Counts a request, unless it is refused.
    pub(super) fn admit(&mut self, rates: Rates, client: IpAddr, now: Instant) -> Result<(), LimitExceeded> {
        // The client is taken out first, so that it ends up in the current generation even if a new one starts.
        let known = self.current.remove(&client).or_else(|| self.previous.remove(&client));
        if self.current.len() >= MAX_CLIENTS / 2 {
            self.previous = std::mem::take(&mut self.current);
        }

        let empty = Buckets { per_second: now, per_minute: now };
        let buckets = self.current.entry(client).or_insert(known.unwrap_or(empty));
        *buckets = rates.add_request(*buckets, now)?;
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.current.len() + self.previous.len()
    }
}
