//! Divides memory for requests in flight among tenants, so that none can take it from another.
//!
//! A semaphore of bytes would be simpler, but one tenant's slow clients or webhooks could then hold all of it. Here
//! each tenant has a minimum that does not depend on the others.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt::Debug;
use std::mem::DropGuard;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_schema::error::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A tenant may take half of a pool while there is room, and a sixteenth always.
const MAX_SHARE_DIVISOR: usize = 2;
const MIN_SHARE_DIVISOR: usize = 16;
/// A waiting request keeps its connection and its body, so few of one tenant may wait.
const MAX_WAITING_REQUESTS: usize = 16;
/// Smaller responses and watch events need no reservation. The limits on requests and streams bound them.
pub(crate) const MIN_RESERVED_READ_BYTES: usize = 128 << 10;

/// An amount of memory that tenants share.
#[derive(Debug)]
pub(crate) struct MemoryPool {
    /// The plural noun for the pool's requests in error messages.
    purpose: &'static str,
    limit: usize,
    max_wait: Duration,
    usage: Mutex<PoolUsage>,
    released: Notify,
}

#[derive(Debug, Default)]
struct PoolUsage {
    total: usize,
    by_tenant: HashMap<Arc<str>, usize>,
    waiting_requests: HashMap<Arc<str>, usize>,
}

/// One tenant's access to a pool.
#[derive(Debug, Clone)]
pub(crate) struct TenantMemory {
    pool: Arc<MemoryPool>,
    tenant: Arc<str>,
    permit: Option<Weak<dyn ReleasablePermit>>,
}

/// A permit that tenants share, such as priority-and-fairness seats. A request releases it while it waits for memory,
/// or one tenant's waiting requests would take the permits of all others.
#[async_trait]
pub(crate) trait ReleasablePermit: Debug + Send + Sync {
    fn release(&self);

    /// Waits for the permit again. An error ends the request.
    async fn reacquire(&self) -> Result<()>;
}

/// Reserved memory, which is released when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Reservation {
    _reserved: Arc<ReservedMemory>,
}

#[derive(Debug)]
struct ReservedMemory {
    owner: TenantMemory,
    bytes: usize,
}

struct ReservedBytes {
    bytes: Bytes,
    _reservation: Reservation,
}

impl MemoryPool {
    pub(crate) fn new(purpose: &'static str, limit: usize, max_wait: Duration) -> Arc<Self> {
        Arc::new(Self { purpose, limit, max_wait, usage: Mutex::default(), released: Notify::new() })
    }

    /// Returns the access of a tenant, whose description also appears in error messages.
    pub(crate) fn for_tenant(self: &Arc<Self>, tenant: String) -> TenantMemory {
        TenantMemory { pool: Arc::clone(self), tenant: tenant.into(), permit: None }
    }
}

impl TenantMemory {
    /// Makes [`Self::reserve`] release `permit` while it waits.
    pub(crate) fn releasing(self, permit: Weak<impl ReleasablePermit + 'static>) -> Self {
        Self { permit: Some(permit), ..self }
    }

    /// Reserves memory, or fails with 429. The request that fills a share may exceed it, so that none is too large.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Result<Reservation> {
        self.reserve_if_free(bytes).ok_or_else(|| self.exhausted())
    }

    /// Reserves memory for a request. Fails with 429 if none becomes free in time, or if many requests wait already.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation> {
        if let Some(reservation) = self.reserve_if_free(bytes) {
            return Ok(reservation);
        }

        let waiting = self.start_waiting();
        let _stop_waiting = DropGuard::new(self, |memory| memory.stop_waiting());
        if waiting > MAX_WAITING_REQUESTS {
            return Err(self.exhausted());
        }

        let permit = self.permit.as_ref().and_then(Weak::upgrade);
        if let Some(permit) = &permit {
            permit.release();
        }
        let reservation = self.wait_and_reserve(bytes).await?;
        if let Some(permit) = permit {
            permit.reacquire().await?;
        }
        Ok(reservation)
    }

    /// Counts a request as waiting, and returns how many of the tenant's requests wait, including this one.
    fn start_waiting(&self) -> usize {
        let mut usage = self.pool.usage.lock();
        let count = usage.waiting_requests.entry(Arc::clone(&self.tenant)).or_default();
        *count += 1;
        *count
    }

    fn stop_waiting(&self) {
        subtract(&mut self.pool.usage.lock().waiting_requests, &self.tenant, 1);
    }

    /// Reserves memory for a caller that holds no seats, such as an open watch. Fails if none becomes free in time.
    pub(crate) async fn wait_and_reserve(&self, bytes: usize) -> Result<Reservation> {
        let wait = async {
            loop {
                let released = self.pool.released.notified();
                if let Some(reservation) = self.reserve_if_free(bytes) {
                    return reservation;
                }
                released.await;
            }
        };
        tokio::time::timeout(self.pool.max_wait, wait).await.map_err(|_| self.exhausted())
    }

    fn reserve_if_free(&self, bytes: usize) -> Option<Reservation> {
        let limit = self.pool.limit;
        let mut usage = self.pool.usage.lock();
        let held = usage.by_tenant.get(&self.tenant).copied().unwrap_or(0);

        // `bytes` is left out of the comparisons, so that a request larger than a share can still run. A tenant
        // within its minimum is served even from a full pool, so that the others cannot lock it out.
        let has_room = usage.total < limit && held < limit / MAX_SHARE_DIVISOR;
        let is_within_minimum = held <= limit / MIN_SHARE_DIVISOR;
        if !has_room && !is_within_minimum {
            return None;
        }

        usage.total += bytes;
        usage.by_tenant.insert(Arc::clone(&self.tenant), held + bytes);
        Some(Reservation { _reserved: Arc::new(ReservedMemory { owner: self.clone(), bytes }) })
    }

    fn exhausted(&self) -> Error {
        Error::TooManyRequests(format!(
            "Too many requests: the open {} of {} take their whole share of the server's memory",
            self.pool.purpose, self.tenant
        ))
    }
}

/// Reads objects, and reserves the memory that they keep alive unless `memory` is `None`. A read that has to wait is
/// dropped and repeated, because its objects may be replaced meanwhile.
pub(crate) async fn read_reserved<T, F: Future<Output = Result<T>>>(
    memory: Option<&TenantMemory>,
    read: impl Fn() -> F,
    size: fn(&T) -> usize,
) -> Result<(T, Option<Reservation>)> {
    let objects = read().await?;
    let Some(memory) = memory else { return Ok((objects, None)) };

    let bytes = size(&objects);
    if bytes < MIN_RESERVED_READ_BYTES {
        return Ok((objects, None));
    }
    if let Some(reservation) = memory.reserve_if_free(bytes) {
        return Ok((objects, Some(reservation)));
    }

    drop(objects);
    let reservation = memory.reserve(bytes).await?;
    Ok((read().await?, Some(reservation)))
}

impl Reservation {
    /// Keeps the reservation for as long as `bytes` wait in a connection's buffer.
    pub(crate) fn attach_to(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes, _reservation: self.clone() })
    }
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for ReservedMemory {
    fn drop(&mut self) {
        let TenantMemory { pool, tenant, .. } = &self.owner;
        let mut usage = pool.usage.lock();
        usage.total -= self.bytes;
        subtract(&mut usage.by_tenant, tenant, self.bytes);
        drop(usage);
        pool.released.notify_waiters();
    }
}

/// Lowers a tenant's count. The entry is removed at zero, so that the map holds only active tenants.
fn subtract(counts: &mut HashMap<Arc<str>, usize>, tenant: &str, amount: usize) {
    let Some(count) = counts.get_mut(tenant) else { return };
    *count = count.saturating_sub(amount);
    if *count == 0 {
        counts.remove(tenant);
    }
}
