//! An in-memory engine for tests, with fault injection. Its entries live as long as any clone does.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Batch, Engine, ScanCallback};

/// An in-memory engine. Clones share their data, so a store can be reopened on what an earlier one committed.
///
/// Requires the `testing` feature.
#[derive(Debug, Clone, Default)]
pub struct MemoryEngine {
    shared: Arc<Mutex<MemoryEngineState>>,
}

#[derive(Debug, Default)]
struct MemoryEngineState {
    map: BTreeMap<Vec<u8>, Vec<u8>>,
    fault: Option<Fault>,
    commits: u64,
}

/// The point in a commit at which an injected failure occurs.
///
/// Requires the `testing` feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The commit fails before anything is written, as with a full disk.
    Before,
    /// The commit writes the whole batch, and then its sync fails.
    After,
}

impl MemoryEngine {
    /// Makes all commits fail with `fault` until the engine is repaired.
    pub fn break_with(&self, fault: Fault) {
        self.shared.lock().fault = Some(fault);
    }

    /// Clears the injected fault, so that commits succeed again.
    pub fn repair(&self) {
        self.shared.lock().fault = None;
    }

    /// Returns the number of committed batches.
    pub fn commits(&self) -> u64 {
        self.shared.lock().commits
    }

    /// Returns the number of stored entries.
    pub fn entries(&self) -> usize {
        self.shared.lock().map.len()
    }
}

impl Engine for MemoryEngine {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        // The callback may use a clone of this engine, so it runs without the lock.
        let map = self.shared.lock().map.clone();
        for (key, value) in map.iter().filter(|(key, _)| key.starts_with(prefix)) {
            visit(key, value)?;
        }
        Ok(())
    }

    fn commit(&mut self, batch: &Batch) -> io::Result<()> {
        let mut shared = self.shared.lock();
        if shared.fault == Some(Fault::Before) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        for (key, value) in batch.iter() {
            match value {
                Some(value) => shared.map.insert(key.into(), value.into()),
                None => shared.map.remove(key),
            };
        }
        shared.commits += 1;
        match shared.fault {
            Some(_) => Err(io::Error::other("sync failed")),
            None => Ok(()),
        }
    }

    fn disk_bytes(&self) -> u64 {
        self.shared.lock().map.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}
