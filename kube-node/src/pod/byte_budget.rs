//! Bounds the data that the kubelet builds from a pod's spec, which can repeat a reference thousands of times.

use super::quantity;
use crate::{Error, Result};

/// The memory that one entry of a list or map takes beside its text.
pub(crate) const ENTRY_OVERHEAD: usize = 64;

/// Counts bytes before they are copied. Bytes that are overwritten later still count, which bounds the time too.
#[derive(Debug)]
pub(crate) struct ByteBudget {
    /// The plural subject of the error message.
    what: &'static str,
    limit: usize,
    used: usize,
}

impl ByteBudget {
    pub(crate) fn new(what: &'static str, limit: usize) -> Self {
        Self { what, limit, used: 0 }
    }

    /// Counts `bytes`. Fails if they exceed the limit, as does every later call.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<()> {
        self.used = self.used.saturating_add(bytes);
        self.check()
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.is_exceeded() {
            return Err(Error::Invalid(format!("{} exceed {}", self.what, format_size(self.limit))));
        }
        Ok(())
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.used > self.limit
    }

    pub(crate) fn used(&self) -> usize {
        self.used
    }
}

/// Formats a size as a quantity of whole kibibytes, rounded up.
pub(crate) fn format_size(bytes: usize) -> String {
    let rounded = bytes.div_ceil(1024).saturating_mul(1024);
    quantity::from_bytes(i64::try_from(rounded).unwrap_or(i64::MAX)).0
}
