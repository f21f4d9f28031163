//! The global memory allocator of all binaries.
//!
//! The C library's allocator took a quarter of the store's CPU time: allocations above a kilobyte, which most
//! objects are, miss its thread cache and need system calls. Libraries should leave the choice of allocator
//! to the binary, so each binary declares it itself.

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;

/// The allocator that every binary uses.
pub use mimalloc::MiMalloc as Allocator;

/// The purge delay in milliseconds.
const PURGE_DELAY_MS: std::ffi::c_long = 10;

/// The time within which an optimized program has usually started.
const STARTUP: Duration = Duration::from_secs(3);

/// The number of collections that [`collect_periodically`] has started.
static ROUND: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The last round in which this thread has collected its heap.
    static COLLECTED_ROUND: Cell<u64> = const { Cell::new(0) };
}

/// Makes mimalloc return freed memory to the kernel at once, for the time of startup. Otherwise it reuses startup's
/// temporary memory for pages that stay mostly empty, which costs an idle cluster 6 MiB.
pub(crate) fn purge_immediately() {
    set_purge_delay(0);
}

/// Waits for the end of startup, and then delays purges a little. The default is one second, and purging happens only
/// during an allocation, so an idle process would keep its memory. Without a delay, frequently reused buffers would be
/// mapped anew each time, which doubles the CPU time of writing a large object.
pub(crate) async fn delay_purges_after_startup() {
    tokio::time::sleep(STARTUP).await;
    set_purge_delay(PURGE_DELAY_MS);
}

/// A delay in the environment takes precedence.
#[expect(unsafe_code, reason = "the options of the allocator are set by a function of C")]
fn set_purge_delay(milliseconds: std::ffi::c_long) {
    // SAFETY: this only stores an entry of mimalloc's option table, atomically.
    unsafe { mimalloc::sys::mi_option_set_default(mimalloc::sys::mi_option_purge_delay, milliseconds) };
}

/// Releases the free memory that threads have cached, shortly after startup and then periodically. An idle
/// thread would otherwise keep it forever.
pub async fn collect_periodically() -> Infallible {
    let mut pause = Duration::from_secs(1);
    loop {
        tokio::time::sleep(pause).await;
        pause = Duration::from_secs(60);

        ROUND.fetch_add(1, Ordering::Relaxed);
        collect_if_due();

        // Each thread must collect its own heap. These tasks wake worker threads, but one may run them all.
        for _ in 0..Handle::current().metrics().num_workers() {
            tokio::spawn(async { collect_if_due() });
        }
    }
}

/// Collects this thread's heap, at most once per round. Worker threads call it before they park.
pub(crate) fn collect_if_due() {
    if enter_round(ROUND.load(Ordering::Relaxed)) {
        collect_free_memory();
    }
}

/// Returns whether `round` is new to this thread.
fn enter_round(round: u64) -> bool {
    COLLECTED_ROUND.replace(round) != round
}

pub(crate) fn collect_free_memory() {
    mimalloc::collect(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_thread_collects_once_per_round() {
        let rounds = || [0, 1, 1, 3].map(enter_round);
        for _ in 0..2 {
            assert_eq!(std::thread::spawn(rounds).join().unwrap(), [false, true, false, true]);
        }
    }
}
