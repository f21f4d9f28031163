//! The global memory allocator of all binaries.
//!
//! The C library's allocator took a quarter of the store's CPU time: allocations above a kilobyte, which most
//! objects are, miss its thread cache and need system calls. Libraries should leave the choice of allocator
//! to the binary, so each binary declares it itself.

use std::convert::Infallible;
use std::time::Duration;

use tokio::runtime::Handle;

/// The allocator that every binary uses.
pub use mimalloc::MiMalloc as Allocator;

/// The index of `mi_option_purge_delay` in mimalloc 3, which its bindings do not export.
const PURGE_DELAY_OPTION: libmimalloc_sys::mi_option_t = 15;

/// The purge delay in milliseconds.
const PURGE_DELAY_MS: std::ffi::c_long = 10;

/// Makes mimalloc return freed memory to the kernel after 10 ms, unless the environment overrides it. The
/// default is one second, and purging happens only during an allocation, so an idle process would keep its
/// startup memory. The delay is not zero because frequently reused buffers would be mapped anew each time,
/// which cost a third more CPU time when paging through a large range.
#[expect(unsafe_code, reason = "the options of the allocator are set by a function of C")]
pub(crate) fn set_purge_delay() {
    // SAFETY: this only writes an entry in mimalloc's option table, and runs before any other thread exists
    // to read it.
    unsafe { libmimalloc_sys::mi_option_set_default(PURGE_DELAY_OPTION, PURGE_DELAY_MS) };
}

/// Releases the free memory that threads have cached, shortly after startup and then periodically. An idle
/// thread would otherwise keep it forever.
#[doc(hidden)]
pub async fn collect_periodically() -> Infallible {
    let mut pause = Duration::from_secs(1);
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, Duration::from_secs(60))).await;
        collect_free_memory();
        // Each thread must collect its own heap. Most worker threads get one of these tasks.
        (0..Handle::current().metrics().num_workers())
            .for_each(|_| drop(tokio::spawn(async { collect_free_memory() })));
    }
}

#[expect(unsafe_code, reason = "the allocator is told by a function of C")]
pub(crate) fn collect_free_memory() {
    // SAFETY: `mi_collect` may be called at any time, and does not touch live allocations.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Options are identified by index, and another mimalloc version may renumber them.
    #[test]
    #[expect(unsafe_code, reason = "the options of the allocator are read by a function of C")]
    fn purge_delay_option_index_matches_mimalloc() {
        // SAFETY: this only reads an entry in mimalloc's option table, which nothing in this process writes.
        let milliseconds = unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY_OPTION) };
        assert_eq!(milliseconds, 1000, "no other option has this default");
    }
}
