//! Timeouts, retries and backoff for registry requests.

use std::time::Duration;

use super::RegistryError;

/// The timeout and retry settings for registry requests.
#[derive(Debug, Clone)]
pub(crate) struct RetryPolicy {
    /// The connect timeout, including the TLS handshake. Defaults to 30 s.
    pub(crate) connect_timeout: Duration,
    /// The timeout for the response headers and for each chunk of the body. Defaults to 120 s.
    pub(crate) idle_timeout: Duration,
    /// The total number of attempts for a request that fails with transient errors. Defaults to 5.
    pub(crate) max_attempts: u32,
    /// The delay before the first retry, doubled for each further retry. Defaults to 500 ms.
    pub(crate) initial_backoff: Duration,
    /// The maximum retry delay. A request with a longer `Retry-After` is not retried. Defaults to 60 s.
    pub(crate) max_backoff: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(120),
            max_attempts: 5,
            initial_backoff: Duration::from_millis(500),
            max_backoff: Duration::from_secs(60),
        }
    }
}

/// The exponential backoff state for one operation.
#[derive(Debug)]
pub(super) struct Backoff<'a> {
    limits: &'a RetryPolicy,
    retries_left: u32,
    delay: Duration,
}

impl<'a> Backoff<'a> {
    pub(super) fn new(limits: &'a RetryPolicy) -> Self {
        Self { limits, retries_left: limits.max_attempts.saturating_sub(1), delay: limits.initial_backoff }
    }

    /// Sleeps before the next attempt.
    ///
    /// # Errors
    /// Returns the given error if it is not transient, the retries are exhausted, or the delay exceeds the maximum.
    pub(super) async fn wait(&mut self, error: RegistryError) -> Result<(), RegistryError> {
        let delay = match &error {
            RegistryError::Busy { retry_after: Some(retry_after), .. } => *retry_after,
            _ => self.delay,
        };
        if !error.is_transient() || self.retries_left == 0 || delay > self.limits.max_backoff {
            return Err(error);
        }

        self.retries_left -= 1;
        self.delay = self.delay.saturating_mul(2).min(self.limits.max_backoff);
        tracing::debug!(%error, wait = ?delay, "retrying a registry request");
        tokio::time::sleep(delay).await;
        Ok(())
    }
}

/// Retries `attempt` with backoff while it fails with a transient error.
pub(super) async fn with_retries<T, F: Future<Output = Result<T, RegistryError>>>(
    limits: &RetryPolicy,
    mut attempt: impl FnMut() -> F,
) -> Result<T, RegistryError> {
    let mut backoff = Backoff::new(limits);
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => backoff.wait(error).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn attempts(fault: impl Fn() -> RegistryError) -> (u32, Duration) {
        let limits = RetryPolicy::default();
        let mut count = 0;
        let start = tokio::time::Instant::now();
        let attempt = || {
            count += 1;
            std::future::ready(Err::<(), _>(fault()))
        };
        assert!(with_retries(&limits, attempt).await.is_err());
        (count, start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn retry_backs_off_on_transient_errors_and_honors_retry_after() {
        let busy = |retry_after| move || RegistryError::Busy { message: String::new(), retry_after };
        assert_eq!(attempts(|| RegistryError::NotFound).await, (1, Duration::ZERO));
        assert_eq!(attempts(|| RegistryError::Unreachable(String::new())).await, (1, Duration::ZERO));
        let (count, elapsed) = attempts(|| RegistryError::Broken(String::new())).await;
        assert_eq!((count, elapsed.as_millis()), (5, 500 + 1000 + 2000 + 4000));
        let (count, elapsed) = attempts(busy(Some(Duration::from_secs(7)))).await;
        assert_eq!((count, elapsed.as_secs()), (5, 28), "the server's time counts");
        assert_eq!(attempts(busy(Some(Duration::from_secs(3600)))).await.0, 1, "nobody waits for an hour");
        assert_eq!(attempts(busy(None)).await.0, 5);
    }
}
