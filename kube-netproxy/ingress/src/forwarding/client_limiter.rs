//! Limits the request rate and the concurrent requests of each client: `limit-rps`, `limit-rpm` and
//! `limit-connections`.

mod rate;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use kube_ctrl_informer::Key;
use parking_lot::Mutex;
use tokio::time::Instant;

use rate::RateLimiter;
pub(crate) use rate::Rates;

/// The limits of one Ingress, which all of its rules share, and their state.
#[derive(Debug)]
pub(crate) struct ClientLimiter {
    limits: ClientLimits,
    rates: Mutex<RateLimiter>,
    /// Has an entry only while a client has a request in flight, so the limit on connections bounds it.
    in_flight: Mutex<HashMap<IpAddr, u32>>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct ClientLimits {
    pub(crate) rates: Rates,
    pub(crate) connections: Option<NonZeroU32>,
    pub(crate) exempt: Vec<IpNet>,
}

/// Counts one request toward `limit-connections` until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestPermit {
    limiter: Arc<ClientLimiter>,
    client: IpAddr,
}

/// A client has exceeded a limit.
#[derive(Debug)]
pub(crate) struct LimitExceeded;

/// Keeps the limiters across rebuilds of the routes, which any change in the cluster causes.
#[derive(Debug, Default)]
pub(crate) struct ClientLimiterCache(HashMap<Key, Arc<ClientLimiter>>);

impl ClientLimiter {
    /// Counts a request. With `limit-connections`, returns a permit to hold until the response has ended.
    pub(crate) fn admit(
        self: &Arc<Self>,
        client: IpAddr,
        now: Instant,
    ) -> Result<Option<RequestPermit>, LimitExceeded> {
        let client = client.to_canonical();
        if self.limits.exempt.iter().any(|range| range.contains(&client)) {
            return Ok(None);
        }

        if self.limits.rates.is_limited() {
            self.rates.lock().admit(self.limits.rates, client, now)?;
        }
        match self.limits.connections {
            Some(limit) => self.acquire(client, limit).map(Some),
            None => Ok(None),
        }
    }

    fn acquire(self: &Arc<Self>, client: IpAddr, limit: NonZeroU32) -> Result<RequestPermit, LimitExceeded> {
        let mut in_flight = self.in_flight.lock();
        let count = in_flight.entry(client).or_default();
        if *count >= limit.get() {
            return Err(LimitExceeded);
        }

        *count += 1;
        Ok(RequestPermit { limiter: self.clone(), client })
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        let mut in_flight = self.limiter.in_flight.lock();
        if let Some(count @ 2..) = in_flight.remove(&self.client) {
            in_flight.insert(self.client, count - 1);
        }
    }
}

impl ClientLimiterCache {
    /// Returns the limiter of an Ingress. Changed limits start from scratch.
    pub(crate) fn get(&mut self, ingress: &Ingress, limits: ClientLimits) -> Arc<ClientLimiter> {
        let key = Key::new(ingress.namespace().unwrap_or_default(), ingress.name_any());
        if let Some(cached) = self.0.get(&key).filter(|cached| cached.limits == limits) {
            return cached.clone();
        }

        let limiter =
            Arc::new(ClientLimiter { limits, rates: Mutex::default(), in_flight: Mutex::default() });
        self.0.insert(key, limiter.clone());
        limiter
    }

    pub(crate) fn evict_unused(&mut self) {
        self.0.retain(|_, limiter| Arc::strong_count(limiter) > 1);
    }
}
