//! The in-memory store, which persists nothing.

use async_trait::async_trait;

use crate::driver::MvccDriver;
use crate::mvcc::MvccState;
use crate::{
    Config, LeaseRequest, LeaseResponse, RangeRequest, RangeResponse, Result, Revision, Store, StoreStatus,
    TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

/// An in-memory store for tests, simulations and ephemeral data. All work happens within the call, so it is
/// deterministic on a single-threaded runtime.
#[derive(Debug)]
pub struct MemoryStore(MvccDriver);

impl MemoryStore {
    /// Creates an empty store with the default limits. Call it within a tokio runtime; without one, leases do not
    /// expire and there is no auto-compaction.
    pub fn new() -> Self {
        Self(MvccDriver::start(MvccState::new(false), Config::default()))
    }

    /// Creates an empty store with the given configuration.
    pub fn with_config(config: Config) -> Result<Self> {
        config.validate()?;
        Ok(Self(MvccDriver::start(MvccState::new(false), config)))
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new()
    }
}

crate::driver::delegate!(MemoryStore);
