//! Which level a server starts at, and with which kinds.

use std::fmt;
use std::sync::Arc;

use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};

/// What the builder was told.
pub(super) struct Wishes {
    pub(super) level: Option<Level>,
    pub(super) initial: Level,
    pub(super) kinds: Box<dyn Fn(Level) -> Result<Arc<Kinds>> + Send + Sync>,
}

impl Default for Wishes {
    fn default() -> Self {
        Self {
            level: None,
            initial: Level::default(),
            kinds: Box::new(|level| Ok(Arc::clone(Kinds::at(level)))),
        }
    }
}

impl Wishes {
    /// The kinds to serve. Those of another level would drop the fields of this one, or let in the fields of theirs.
    pub(super) fn kinds(&self, level: Level) -> Result<Arc<Kinds>> {
        let kinds = (self.kinds)(level)?;
        match kinds.level().filter(|own| *own != level) {
            Some(own) => Err(Error::bad_request(format!(
                "the kinds are those of {own}, and the cluster is at {level}"
            ))),
            None => Ok(kinds),
        }
    }
}

impl fmt::Debug for Wishes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wishes")
            .field("level", &self.level)
            .field("initial", &self.initial)
            .finish_non_exhaustive()
    }
}
