//! Exponential backoff for failed CSI calls.
//!
//! Only an identical call waits. Delaying the pod's whole mount would also delay its reaction to a new or corrected
//! Secret, or to a restarted driver.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::plugins::StorageDriver;
use crate::{Error, Result, seam::StoragePlugin};

/// The delay after the second failure. The first retry has none.
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(122);

/// The last failure of one kind of call, by target path.
#[derive(Default)]
pub(super) struct CallBackoff<R>(Mutex<HashMap<PathBuf, FailedCall<R>>>);

struct FailedCall<R> {
    plugin: Arc<dyn StoragePlugin>,
    request: R,
    message: String,
    at: Instant,
    delay: Duration,
}

impl<R: Clone + PartialEq> CallBackoff<R> {
    /// Makes a call unless it is too early, and records its result.
    pub(super) async fn call<F: Future<Output = Result<()>>>(
        &self,
        driver: &StorageDriver,
        target: &Path,
        request: &R,
        call: impl FnOnce() -> F,
    ) -> Result<()> {
        self.check(driver, target, request)?;

        let result = call().await;
        self.record(driver, target, request, &result);
        result
    }

    /// Repeats the last error if it is too early to repeat the call.
    pub(super) fn check(&self, driver: &StorageDriver, target: &Path, request: &R) -> Result<()> {
        match self.0.lock().get(target).filter(|last| last.matches(driver, request)) {
            Some(last) if last.at.elapsed() < last.delay => Err(Error::Failed(last.message.clone())),
            _ => Ok(()),
        }
    }

    pub(super) fn record(&self, driver: &StorageDriver, target: &Path, request: &R, result: &Result<()>) {
        let mut calls = self.0.lock();
        let last = calls.remove(target).filter(|last| last.matches(driver, request));
        let Err(error) = result else { return };

        let call = FailedCall {
            plugin: Arc::clone(&driver.plugin),
            request: request.clone(),
            message: error.to_string(),
            at: Instant::now(),
            delay: last.map_or(Duration::ZERO, |last| (last.delay * 2).clamp(MIN_DELAY, MAX_DELAY)),
        };
        calls.insert(target.to_owned(), call);
    }

    pub(super) fn forget(&self, target: &Path) {
        self.0.lock().remove(target);
    }
}

impl<R: PartialEq> FailedCall<R> {
    fn matches(&self, driver: &StorageDriver, request: &R) -> bool {
        Arc::ptr_eq(&self.plugin, &driver.plugin) && self.request == *request
    }
}
