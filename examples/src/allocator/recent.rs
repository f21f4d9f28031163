//! Small blocks that a thread has freed are the next that it gets.
//!
//! mimalloc hands out all other blocks of a page before one that was freed, so the thousand short-lived texts of a request wander through
//! more memory than a processor keeps at hand. Taken in the reverse order of their return they stay there.
#![expect(unsafe_code, reason = "an allocator is made of pointers")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

use mimalloc::MiMalloc;

/// Sizes are rounded up to a multiple of this, which is also how blocks are aligned.
const STEP: usize = 16;
/// How many such sizes are kept, and how many blocks of each: less than four megabytes in a thread that has them all.
const SIZES: usize = 48;
const BLOCKS: usize = 192;

/// The allocator of all binaries.
#[derive(Debug, Clone, Copy, Default)]
pub struct Allocator;

/// Free blocks of one size, each of which begins with the address of the next.
struct Stack {
    top: Cell<*mut u8>,
    count: Cell<usize>,
}

struct Stacks([Stack; SIZES]);

thread_local! {
    static RECENT: Stacks =
        const { Stacks([const { Stack { top: Cell::new(ptr::null_mut()), count: Cell::new(0) } }; SIZES]) };
}

impl Stack {
    #[inline]
    fn pop(&self) -> Option<*mut u8> {
        let block = self.top.get();
        self.count.set(self.count.get().checked_sub(1)?);
        // SAFETY: `push` has written an address there, and nobody else has the block.
        self.top.set(unsafe { block.cast::<*mut u8>().read() });
        Some(block)
    }

    /// Says whether there was room.
    ///
    /// # Safety
    /// The block has this stack's layout, and nobody uses it any more.
    #[inline]
    unsafe fn push(&self, block: *mut u8) -> bool {
        let has_room = self.count.get() < BLOCKS;
        if has_room {
            // SAFETY: every block has the size and the alignment of an address.
            unsafe { block.cast::<*mut u8>().write(self.top.replace(block)) };
            self.count.set(self.count.get() + 1);
        }
        has_room
    }
}

impl Drop for Stacks {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Gives this thread's blocks back to mimalloc.
pub(super) fn clear() {
    // A thread that ends has done so already.
    let _ = RECENT.try_with(Stacks::clear);
}

impl Stacks {
    fn clear(&self) {
        for (class, stack) in self.0.iter().enumerate() {
            // SAFETY: the blocks of a stack came from there with this layout.
            std::iter::from_fn(|| stack.pop())
                .for_each(|block| unsafe { MiMalloc.dealloc(block, block_of(class)) });
        }
    }
}

/// The stack for a layout, if it is a small one. With another C library there are none: to note what has to be done at a thread's end takes
/// memory from here then.
#[inline]
fn class_of(layout: Layout) -> Option<usize> {
    Some(layout.size().wrapping_sub(1) / STEP)
        .filter(|class| cfg!(target_env = "gnu") && *class < SIZES && layout.align() <= STEP)
}

#[inline]
fn block_of(class: usize) -> Layout {
    // SAFETY: the alignment is a power of two, and the size is small.
    unsafe { Layout::from_size_align_unchecked((class + 1) * STEP, STEP) }
}

// SAFETY: every block is mimalloc's, with the same layout at its beginning and its end; in a stack it belongs to that alone. A thread that ends
// has no stacks any more, and goes to mimalloc for everything.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(class) = class_of(layout) else { return unsafe { MiMalloc.alloc(layout) } };
        let recent = RECENT.try_with(|stacks| stacks.0[class].pop()).ok().flatten();
        recent.unwrap_or_else(|| unsafe { MiMalloc.alloc(block_of(class)) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(class_of(layout).map_or(layout, block_of)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(class) = class_of(layout) else { return unsafe { MiMalloc.dealloc(block, layout) } };
        if RECENT.try_with(|stacks| unsafe { stacks.0[class].push(block) }) != Ok(true) {
            unsafe { MiMalloc.dealloc(block, block_of(class)) };
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let wanted = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (class_of(layout), class_of(wanted)) {
            (None, None) => unsafe { MiMalloc.realloc(block, layout, size) },
            (before, after) if before == after => block,
            _ => unsafe {
                let other = self.alloc(wanted);
                if !other.is_null() {
                    ptr::copy_nonoverlapping(block, other, size.min(layout.size()));
                    self.dealloc(block, layout);
                }
                other
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Blocks that are filled with a byte of their own grow, shrink and go, on another thread at last.
    #[test]
    fn no_block_is_given_twice_and_none_loses_what_it_holds() {
        let (mut random, mut blocks) = (fastrand::Rng::with_seed(1), Vec::<(usize, Layout, u8)>::new());
        let holds = |block: *mut u8, size, mark| {
            unsafe { std::slice::from_raw_parts(block, size) }.iter().all(|b| *b == mark)
        };
        for _ in 0..50_000 {
            let (size, mark) = (random.usize(1..2 * SIZES * STEP), random.u8(..));
            let mut layout = Layout::from_size_align(size, 1 << random.u8(..7)).unwrap();
            let old = (blocks.len() > random.usize(..2_000))
                .then(|| blocks.swap_remove(random.usize(..blocks.len())));
            let block = match old.map(|(block, before, mark)| (block as *mut u8, before, mark)) {
                Some((block, before, mark)) if random.bool() => {
                    assert!(holds(block, before.size(), mark));
                    unsafe { Allocator.dealloc(block, before) };
                    continue;
                }
                Some((block, before, mark)) => {
                    layout = Layout::from_size_align(size, before.align()).unwrap();
                    let block = unsafe { Allocator.realloc(block, before, size) };
                    assert!(holds(block, size.min(before.size()), mark));
                    block
                }
                None => unsafe { Allocator.alloc(layout) },
            };
            assert_eq!(block as usize % layout.align(), 0);
            unsafe { block.write_bytes(mark, size) };
            blocks.push((block as usize, layout, mark));
        }
        let end = move || {
            for (block, layout, mark) in blocks {
                assert!(holds(block as *mut u8, layout.size(), mark));
                unsafe { Allocator.dealloc(block as *mut u8, layout) };
            }
        };
        std::thread::spawn(end).join().unwrap();
    }
}
