//! Notifications for graceful node shutdown.

use std::{any::Any, fmt, time::Duration};

use async_trait::async_trait;
use futures::stream::BoxStream;

use crate::Result;

/// Reports a node shutdown, and delays it while pods terminate.
#[async_trait]
pub trait ShutdownSource: Send + Sync {
    /// Follows what becomes of the machine from now on. It should wait for a [`ShutdownHold`] for up to `needed`; one that will not wait so long is
    /// followed all the same.
    ///
    /// The stream ends when the source has lost sight of the machine, and is asked for again a second later, as it is after an error. A hold that
    /// was handed out before stays good.
    async fn follow(&self, needed: Duration) -> Result<BoxStream<'static, ShutdownNews>>;
}

/// What becomes of the machine.
#[derive(Debug)]
#[non_exhaustive]
pub enum ShutdownNews {
    /// It goes as soon as this is dropped.
    Begins(ShutdownHold),
    /// It stays after all.
    CalledOff,
}

/// Keeps the machine from going until it is dropped.
#[derive(Default)]
pub struct ShutdownHold {
    _guard: Option<Box<dyn Any + Send + Sync>>,
}

impl ShutdownHold {
    /// A hold that ends when `guard` is dropped; [`ShutdownHold::default`] holds nothing back.
    pub fn new(guard: impl Send + Sync + 'static) -> Self {
        Self { _guard: Some(Box::new(guard)) }
    }
}

impl fmt::Debug for ShutdownHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShutdownHold").finish_non_exhaustive()
    }
}
