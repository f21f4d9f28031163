//! A global allocator that counts allocations per thread and forwards them to the parent module's `Inner`
//! allocator.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use super::Inner;

struct CountingAllocator;

thread_local! {
    static COUNT: Cell<u64> = const { Cell::new(0) };
    /// The arithmetic on this wraps, because a thread may free more than it has allocated, and an allocator must not
    /// panic.
    static BYTES: Cell<usize> = const { Cell::new(0) };
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

#[expect(unsafe_code, reason = "an allocator cannot be written otherwise; all it does is count and pass on")]
// SAFETY: every call is forwarded unchanged to the inner allocator, which upholds the `GlobalAlloc` contract.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation(0, layout.size());
        // SAFETY: the caller upholds the requirements of the inner allocator's `alloc`.
        unsafe { Inner.alloc(layout) }
    }

    // `alloc_zeroed` and `realloc` are forwarded too: the default implementations never grow in place, which
    // would slow down the measured code.
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_allocation(0, layout.size());
        // SAFETY: the caller upholds the requirements of the inner allocator's `alloc_zeroed`.
        unsafe { Inner.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record_allocation(layout.size(), size);
        // SAFETY: the caller upholds the requirements of the inner allocator's `realloc`.
        unsafe { Inner.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        BYTES.set(BYTES.get().wrapping_sub(layout.size()));
        // SAFETY: the caller upholds the requirements of the inner allocator's `dealloc`.
        unsafe { Inner.dealloc(pointer, layout) }
    }
}

/// Records one allocation that replaces `old_size` bytes with `new_size` bytes.
fn record_allocation(old_size: usize, new_size: usize) {
    COUNT.set(COUNT.get() + 1);
    BYTES.set(BYTES.get().wrapping_sub(old_size).wrapping_add(new_size));
}

/// Returns the number of allocations made by this thread so far.
pub(crate) fn count() -> u64 {
    COUNT.get()
}

/// Returns the bytes currently allocated by this thread, assuming that each thread frees its own allocations.
pub(crate) fn bytes() -> usize {
    BYTES.get()
}
