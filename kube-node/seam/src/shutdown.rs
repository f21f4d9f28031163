//! Notifications for graceful node shutdown.

use std::{any::Any, fmt, time::Duration};

use async_trait::async_trait;
use futures::stream::BoxStream;

use crate::Result;

/// Reports a node shutdown, and delays it while pods terminate.
///
/// # Example
/// A cloud's preemption notice, which cannot be delayed:
///
/// ```
/// use futures::stream::{self, BoxStream, StreamExt};
/// # mod kube_node { pub use kube_node_seam as seam; }
/// use kube_node::seam::{Result, ShutdownEvent, ShutdownHold, ShutdownSource, async_trait};
/// # use std::{sync::Arc, time::Duration};
/// # use tokio::sync::Notify;
///
/// struct Preemption(Arc<Notify>);
///
/// #[async_trait]
/// impl ShutdownSource for Preemption {
///     async fn follow(&self, _needed: Duration) -> Result<BoxStream<'static, ShutdownEvent>> {
///         let events = stream::unfold(self.0.clone(), |notice| async move {
///             notice.notified().await;
///             Some((ShutdownEvent::Begins(ShutdownHold::default()), notice))
///         });
///         Ok(events.boxed())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let notice = Arc::new(Notify::new());
/// let mut events = Preemption(notice.clone()).follow(Duration::from_secs(30)).await?;
/// notice.notify_one();
/// assert!(matches!(events.next().await, Some(ShutdownEvent::Begins(_))));
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait ShutdownSource: Send + Sync {
    /// Subscribes to node shutdown events. The host should wait up to `needed` for a [`ShutdownHold`]; events
    /// are still reported if the host allows a shorter delay.
    ///
    /// The event stream ends when the source loses its connection to the host. The kubelet resubscribes one
    /// second later, as it does after an error. An inhibitor lock that was returned earlier stays valid.
    async fn follow(&self, needed: Duration) -> Result<BoxStream<'static, ShutdownEvent>>;
}

/// A node shutdown event.
#[derive(Debug)]
#[non_exhaustive]
pub enum ShutdownEvent {
    /// The node is shutting down. The shutdown proceeds as soon as this inhibitor lock is dropped.
    Begins(ShutdownHold),
    /// The node is being stopped by somebody who waits for its pods, as in `cluster stop`. Static pods keep
    /// running, because the pods of other nodes may need the control plane to terminate.
    Stops {
        /// Dropped when the pods have terminated.
        hold: ShutdownHold,
        /// The limit of a pod's grace period, in place of the kubelet's configured periods.
        max_grace_period: Duration,
    },
    /// The shutdown was cancelled.
    CalledOff,
}

/// An inhibitor lock that delays the node's shutdown until dropped.
#[derive(Default)]
pub struct ShutdownHold {
    _guard: Option<Box<dyn Any + Send + Sync>>,
}

impl ShutdownHold {
    /// Creates an inhibitor lock that is released when `guard` is dropped. [`ShutdownHold::default`] does not
    /// delay the shutdown.
    pub fn new(guard: impl Send + Sync + 'static) -> Self {
        Self { _guard: Some(Box::new(guard)) }
    }
}

impl fmt::Debug for ShutdownHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShutdownHold").finish_non_exhaustive()
    }
}
