//! Decides whether a failed request goes to the next endpoint.

use std::num::NonZeroUsize;

use super::UpstreamError;

/// The settings of `proxy-next-upstream` and `proxy-next-upstream-tries`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryPolicy {
    pub(crate) on_error: bool,
    pub(crate) on_timeout: bool,
    /// The maximum number of endpoints, including those that accept no connection.
    pub(crate) tries: Option<NonZeroUsize>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self { on_error: true, on_timeout: true, tries: None }
    }
}

impl RetryPolicy {
    pub(super) fn is_enabled(self) -> bool {
        self.on_error || self.on_timeout
    }

    pub(super) fn max_endpoints(self) -> usize {
        self.tries.map_or(usize::MAX, NonZeroUsize::get)
    }

    pub(super) fn covers(self, error: UpstreamError) -> bool {
        match error {
            UpstreamError::Unreachable => self.on_error,
            UpstreamError::ResponseTimeout => self.on_timeout,
            _ => false,
        }
    }
}
