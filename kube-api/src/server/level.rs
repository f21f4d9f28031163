//! The Kubernetes minor version and the kinds that a server serves at startup.

use std::fmt;
use std::sync::Arc;

use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::error::Result;

/// The builder's settings for the served Kubernetes minor version and kinds.
pub(super) struct EmulatedVersionSettings {
    pub(super) level: Option<Level>,
    pub(super) kinds: Box<dyn Fn(Level) -> Result<Arc<Kinds>> + Send + Sync>,
    /// Called with the version once the store has recorded it.
    pub(super) observer: Box<dyn Fn(Level) + Send + Sync>,
}

impl Default for EmulatedVersionSettings {
    fn default() -> Self {
        Self {
            level: None,
            kinds: Box::new(|level| Ok(Arc::clone(Kinds::at(level)))),
            observer: Box::new(|_| {}),
        }
    }
}

impl fmt::Debug for EmulatedVersionSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmulatedVersionSettings").field("level", &self.level).finish_non_exhaustive()
    }
}
