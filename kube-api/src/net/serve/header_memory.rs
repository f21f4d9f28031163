//! Bounds the memory that large request headers take together. Small ones need no reservation, so are never refused.
//!
//! Headers arrive before their user is known, so the memory is divided by address. A client that finds it full is refused
//! instead of queued: half-read headers that wait for each other would never free any.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderMap;
use parking_lot::Mutex;

use super::ServeConfig;
use super::limiter::peer_key;

/// The size of headers that needs no reservation. The limits on connections and requests bound these.
pub(super) const SMALL_HEADER_BYTES: usize = 16 << 10;
/// The estimated memory for a byte of headers. Buffers grow by doubling, and handlers copy values.
const MEMORY_PER_BYTE: usize = 2;
/// The memory of a header besides its name and value.
const ENTRY_BYTES: usize = 64;
/// The smallest total, as a multiple of the limit for one request. The largest request then fits in an address's half.
const MIN_TOTAL_FACTOR: usize = 16;

/// The memory for a server's large headers, of which one address may take half.
#[derive(Debug)]
pub(super) struct HeaderMemory {
    limit: usize,
    usage: Mutex<HeaderUsage>,
}

#[derive(Debug, Default)]
struct HeaderUsage {
    total: usize,
    by_peer: HashMap<IpAddr, usize>,
}

/// The memory for one request's headers or one connection's buffer, which is released on drop.
#[derive(Debug)]
pub(super) struct HeaderReservation {
    memory: Arc<HeaderMemory>,
    peer: IpAddr,
    bytes: usize,
}

/// The error for headers that do not fit.
#[derive(Debug, thiserror::Error)]
#[error("large request headers take their whole share of the server's memory")]
pub(super) struct HeaderMemoryExhausted;

impl HeaderMemory {
    pub(super) fn new(config: &ServeConfig) -> Arc<Self> {
        let min_limit = (config.max_header_bytes as usize).saturating_mul(MIN_TOTAL_FACTOR);
        Arc::new(Self { limit: config.max_total_header_bytes.max(min_limit), usage: Mutex::default() })
    }

    pub(super) fn empty_reservation(self: &Arc<Self>, peer: IpAddr) -> HeaderReservation {
        HeaderReservation { memory: Arc::clone(self), peer: peer_key(peer), bytes: 0 }
    }

    /// Reserves the memory of a request's decoded headers, if they are large.
    pub(super) fn reserve(
        self: &Arc<Self>,
        peer: IpAddr,
        headers: &HeaderMap,
    ) -> Result<Option<HeaderReservation>, HeaderMemoryExhausted> {
        let bytes = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + ENTRY_BYTES).sum();
        if bytes <= SMALL_HEADER_BYTES {
            return Ok(None);
        }

        let mut reservation = self.empty_reservation(peer);
        reservation.resize(bytes)?;
        Ok(Some(reservation))
    }
}

impl HeaderReservation {
    /// Changes the reservation to that for headers of this size. Shrinking never fails.
    pub(super) fn resize(&mut self, header_bytes: usize) -> Result<(), HeaderMemoryExhausted> {
        let bytes = header_bytes.saturating_sub(SMALL_HEADER_BYTES) * MEMORY_PER_BYTE;
        if bytes == self.bytes {
            return Ok(());
        }

        let mut usage = self.memory.usage.lock();
        let total = usage.total - self.bytes + bytes;
        let of_peer = usage.by_peer.get(&self.peer).copied().unwrap_or(0) - self.bytes + bytes;
        if total > self.memory.limit || of_peer > self.memory.limit / 2 {
            return Err(HeaderMemoryExhausted);
        }

        usage.total = total;
        if of_peer == 0 {
            usage.by_peer.remove(&self.peer);
        } else {
            usage.by_peer.insert(self.peer, of_peer);
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for HeaderReservation {
    fn drop(&mut self) {
        // Shrinking never fails.
        let _ = self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_memory_is_bounded_in_total_and_for_each_address() {
        let memory = HeaderMemory::new(&ServeConfig { max_total_header_bytes: 0, ..ServeConfig::default() });
        let reserve = |host: u8, bytes| {
            let mut reservation = memory.empty_reservation([10, 0, 0, host].into());
            reservation.resize(SMALL_HEADER_BYTES + bytes).ok().map(|()| reservation)
        };

        let first = reserve(1, 4 << 20).unwrap();
        assert!(reserve(1, 1).is_none());
        let _second = reserve(2, 4 << 20).unwrap();
        assert!(reserve(3, 1).is_none());
        assert!(reserve(1, 0).is_some());

        drop(first);
        assert!(reserve(3, 1).is_some());
        assert_eq!(memory.usage.lock().by_peer.len(), 1);
    }
}
