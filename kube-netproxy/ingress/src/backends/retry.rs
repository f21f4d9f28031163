//! The conditions under which a failed request goes to the next endpoint.

use std::num::NonZeroUsize;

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
    pub(crate) fn is_enabled(self) -> bool {
        self.on_error || self.on_timeout
    }

    pub(crate) fn max_endpoints(self) -> usize {
        self.tries.map_or(usize::MAX, NonZeroUsize::get)
    }
}
