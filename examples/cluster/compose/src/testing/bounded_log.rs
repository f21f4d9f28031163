//! The bounded list behind the history and the request log.

use parking_lot::Mutex;

use crate::{Error, Result};

/// A list that is either complete or unreadable, because an assertion on a truncated list could pass by mistake.
#[derive(Debug)]
pub(super) struct BoundedLog<T> {
    limit: usize,
    entries: Mutex<Option<Vec<T>>>,
}

impl<T: Clone> BoundedLog<T> {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, entries: Mutex::new(Some(Vec::new())) }
    }

    /// Appends an entry. Returns `false`, and frees all entries, if the log is full.
    pub(super) fn push(&self, entry: T) -> bool {
        let mut log = self.entries.lock();
        let Some(entries) = log.as_mut() else { return false };
        if entries.len() >= self.limit {
            *log = None;
            return false;
        }

        entries.push(entry);
        true
    }

    pub(super) fn entries(&self) -> Result<Vec<T>> {
        self.entries.lock().clone().ok_or_else(|| {
            Error::Invalid(format!("more than {} entries: raise TestBuilder::history_limit", self.limit))
        })
    }
}
