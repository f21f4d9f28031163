//! Fault injection that makes the log engine fail at any chosen I/O operation.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;

/// Counts the log engine's I/O operations and fails those beyond a limit. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct FaultInjector(Arc<Mutex<FaultInjectorState>>);

#[derive(Debug, Default)]
struct FaultInjectorState {
    steps: usize,
    remaining_steps: Option<usize>,
    /// The fraction of the failing write that reaches the disk, in tenths.
    tenths: usize,
    shortage: Option<Errno>,
    /// The space that another writer leaves, however much is freed.
    free_space: Option<u64>,
    has_no_free_thread: bool,
}

impl FaultInjector {
    /// Simulates a crash after `steps` more I/O operations. Only `tenths` tenths of the next write reach the disk.
    /// This replaces all faults that were set before.
    pub(super) fn crash_after(&self, steps: usize, tenths: usize) {
        *self.0.lock() =
            FaultInjectorState { remaining_steps: Some(steps), tenths, ..FaultInjectorState::default() };
    }

    /// Simulates a shortage after `steps` more I/O operations. Only `tenths` tenths of the next write reach
    /// the disk.
    pub(super) fn shortage_after(&self, steps: usize, tenths: usize, errno: Errno) {
        self.crash_after(steps, tenths);
        self.0.lock().shortage = Some(errno);
    }

    pub(super) fn take_all_free_space(&self) {
        self.set_free_space(0);
    }

    pub(super) fn set_free_space(&self, bytes: u64) {
        self.0.lock().free_space = Some(bytes);
    }

    pub(super) fn free_space(&self) -> Option<u64> {
        self.0.lock().free_space
    }

    pub(super) fn take_all_threads(&self) {
        self.0.lock().has_no_free_thread = true;
    }

    /// Fails like an allocation on a disk without free space, if there is none.
    pub(super) fn check_free_space(&self) -> io::Result<()> {
        if self.free_space() == Some(0) { Err(Errno::NOSPC.into()) } else { Ok(()) }
    }

    /// Fails like the start of a thread, if all threads are taken.
    pub(super) fn check_free_thread(&self) -> io::Result<()> {
        if self.0.lock().has_no_free_thread { Err(Errno::AGAIN.into()) } else { Ok(()) }
    }

    /// Ends a simulated crash or shortage. The free space and the threads stay as they were set.
    pub(super) fn repair(&self) {
        self.0.lock().remaining_steps = None;
    }

    /// Returns the number of successful I/O operations since a fault was last configured.
    pub(super) fn steps(&self) -> usize {
        self.0.lock().steps
    }

    /// Counts an I/O operation. If it must fail, returns how many of its `length` bytes are still written.
    pub(super) fn torn_length(&self, length: usize) -> Option<usize> {
        let mut state = self.0.lock();
        let Some(left) = &mut state.remaining_steps else {
            state.steps += 1;
            return None;
        };
        if let Some(less) = left.checked_sub(1) {
            *left = less;
            state.steps += 1;
            return None;
        }
        Some(length * std::mem::take(&mut state.tenths) / 10)
    }

    pub(super) fn error(&self) -> io::Error {
        match self.0.lock().shortage {
            Some(errno) => errno.into(),
            None => io::Error::other("injected disk failure"),
        }
    }
}
