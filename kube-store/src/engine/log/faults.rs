//! Fault injection that makes the log engine fail at any chosen I/O operation.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

/// Counts the log engine's I/O operations and fails those beyond a limit. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct FaultInjector(Arc<Mutex<FaultInjectorState>>);

#[derive(Debug, Default)]
struct FaultInjectorState {
    steps: usize,
    remaining_steps: Option<usize>,
    /// The fraction of the failing write that reaches the disk, in tenths.
    tenths: usize,
    disk_full: bool,
}

impl FaultInjector {
    /// Simulates a crash after `steps` more I/O operations. Only `tenths` tenths of the next write reach the disk.
    pub(super) fn crash_after(&self, steps: usize, tenths: usize) {
        *self.0.lock() =
            FaultInjectorState { steps: 0, remaining_steps: Some(steps), tenths, disk_full: false };
    }

    /// Simulates a full disk after `steps` more I/O operations. Only `tenths` tenths of the next write reach
    /// the disk.
    pub(super) fn disk_full_after(&self, steps: usize, tenths: usize) {
        *self.0.lock() =
            FaultInjectorState { steps: 0, remaining_steps: Some(steps), tenths, disk_full: true };
    }

    /// Stops injecting failures.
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
        match self.0.lock().disk_full {
            true => io::ErrorKind::StorageFull.into(),
            false => io::Error::other("injected disk failure"),
        }
    }
}
