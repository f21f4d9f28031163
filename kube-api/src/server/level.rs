//! The Kubernetes minor version and the kinds that a server serves at startup.

use std::fmt;
use std::sync::Arc;

use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};

/// The builder's settings for the served Kubernetes minor version and kinds.
pub(super) struct EmulatedVersionSettings {
    pub(super) level: Option<Level>,
    pub(super) initial: Level,
    pub(super) kinds: Box<dyn Fn(Level) -> Result<Arc<Kinds>> + Send + Sync>,
    /// Called with the version once the store has recorded it.
    pub(super) observer: Box<dyn Fn(Level) + Send + Sync>,
}

impl Default for EmulatedVersionSettings {
    fn default() -> Self {
        Self {
            level: None,
            initial: Level::default(),
            kinds: Box::new(|level| Ok(Arc::clone(Kinds::at(level)))),
            observer: Box::new(|_| {}),
        }
    }
}

impl EmulatedVersionSettings {
    /// Returns the kinds to serve for the Kubernetes minor version `level`. Kinds of another version are
    /// rejected, because they would drop this version's fields or accept unknown ones.
    pub(super) fn kinds(&self, level: Level) -> Result<Arc<Kinds>> {
        let kinds = (self.kinds)(level)?;
        match kinds.level().filter(|kinds_level| *kinds_level != level) {
            Some(kinds_level) => Err(Error::bad_request(format!(
                "the kinds are those of {kinds_level}, and the cluster is at {level}"
            ))),
            None => Ok(kinds),
        }
    }
}

impl fmt::Debug for EmulatedVersionSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmulatedVersionSettings")
            .field("level", &self.level)
            .field("initial", &self.initial)
            .finish_non_exhaustive()
    }
}
