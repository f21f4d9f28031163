//! Waits with a deadline, which fail with the rule that the backend broke.

use std::time::Duration;

use crate::{Error, Result};

/// The timeout of every wait in the suites; only a hung operation should reach it.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Awaits a call of the backend under test.
pub(super) trait Call: Future + Sized {
    /// Returns the call's output, which `rule` demands in time.
    async fn in_time(self, rule: &str) -> Self::Output {
        let output = tokio::time::timeout(WAIT_TIMEOUT, self).await;
        output.unwrap_or_else(|_| panic!("{rule}: still waiting after {WAIT_TIMEOUT:?}"))
    }

    /// Returns the value of a call that `rule` demands to succeed.
    async fn succeeds<T, E: std::fmt::Debug>(self, rule: &str) -> T
    where
        Self: Future<Output = Result<T, E>>,
    {
        self.in_time(rule).await.unwrap_or_else(|error| panic!("{rule}: got {error:?}"))
    }

    /// Like [`succeeds`](Self::succeeds), for an optional call. Returns `None` if it is unsupported.
    async fn if_supported<T>(self, rule: &str) -> Option<T>
    where
        Self: Future<Output = Result<T>>,
    {
        match self.in_time(rule).await {
            Ok(value) => Some(value),
            Err(Error::Unsupported(_)) => None,
            Err(error) => panic!("{rule}: got {error:?}"),
        }
    }

    /// Checks that the call fails as `rule` demands.
    async fn fails<T: std::fmt::Debug>(self, rule: &str, is_expected: fn(&Error) -> bool)
    where
        Self: Future<Output = Result<T>>,
    {
        let result = self.in_time(rule).await;
        assert!(result.as_ref().is_err_and(is_expected), "{rule}: got {result:?}");
    }
}

impl<F: Future> Call for F {}

/// Polls until a condition is true, as `rule` demands.
pub(super) async fn wait_until<F: Future<Output = bool>>(rule: &str, condition: impl Fn() -> F) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    wait.in_time(rule).await;
}

pub(super) fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Conflict(_))
}

pub(super) fn is_failed(error: &Error) -> bool {
    matches!(error, Error::Failed(_))
}

pub(super) fn is_invalid(error: &Error) -> bool {
    matches!(error, Error::Invalid(_))
}

pub(super) fn is_not_found(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. })
}

pub(super) fn is_unsupported(error: &Error) -> bool {
    matches!(error, Error::Unsupported(_))
}
