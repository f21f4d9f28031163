//! A shutdown source that the embedding application triggers.

use std::{convert::Infallible, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::{StreamExt, stream::BoxStream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    Result,
    seam::{ShutdownEvent, ShutdownHold, ShutdownSource},
};

/// The number of shutdown events buffered for each subscribed kubelet.
const CHANNEL_CAPACITY: usize = 8;

#[derive(Debug, Default)]
struct ShutdownSwitchState {
    subscribers: Vec<mpsc::Sender<ShutdownEvent>>,
    /// Whether the node is shutting down.
    is_shutting_down: bool,
}

/// A manually triggered [`ShutdownSource`], for applications that learn of a node shutdown in their own way,
/// such as a cloud preemption notice. Clones share the same state.
///
/// ```
/// # async fn example(agent: kube_node::Kubelet) {
/// let switch = kube_node::ShutdownSwitch::default();
/// let agent = agent.with_shutdown_source(std::sync::Arc::new(switch.clone()));
/// // Later, while the kubelet runs:
/// switch.begin().await;
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct ShutdownSwitch(Arc<Mutex<ShutdownSwitchState>>);

impl ShutdownSwitch {
    /// Announces a node shutdown, and returns once all subscribed kubelets have terminated their pods.
    pub async fn begin(&self) {
        let (guard, mut held) = mpsc::channel::<Infallible>(1);
        for subscriber in self.set_shutting_down(true) {
            // Ignore a subscriber that has just stopped.
            let _ = subscriber.send(ShutdownEvent::Begins(ShutdownHold::new(guard.clone()))).await;
        }
        drop(guard);

        // No message is ever sent on this channel: `recv` returns once every subscribed kubelet has dropped
        // its `ShutdownHold`.
        held.recv().await;
    }

    /// Cancels the node shutdown. Pods that are already terminating continue to terminate, and
    /// [suspended](crate::ShutdownPolicy::Suspend) ones then run again.
    pub async fn call_off(&self) {
        for subscriber in self.set_shutting_down(false) {
            // Ignore a subscriber that has just stopped.
            let _ = subscriber.send(ShutdownEvent::CalledOff).await;
        }
    }

    /// Sets the flag and returns the subscribers to notify. Both happen under one lock, so that a kubelet that
    /// subscribes at the same time hears of a shutdown exactly once.
    fn set_shutting_down(&self, is_shutting_down: bool) -> Vec<mpsc::Sender<ShutdownEvent>> {
        let mut state = self.0.lock();
        state.is_shutting_down = is_shutting_down;
        state.subscribers.retain(|subscriber| !subscriber.is_closed());
        state.subscribers.clone()
    }
}

#[async_trait]
impl ShutdownSource for ShutdownSwitch {
    async fn follow(&self, _needed: Duration) -> Result<BoxStream<'static, ShutdownEvent>> {
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        let mut state = self.0.lock();
        if state.is_shutting_down {
            // A kubelet that subscribes during a node shutdown is notified, but the `begin` call in progress
            // does not wait for it. Sending cannot fail, because the channel is new.
            let _ = sender.try_send(ShutdownEvent::Begins(ShutdownHold::default()));
        }
        state.subscribers.push(sender);
        Ok(ReceiverStream::new(receiver).boxed())
    }
}
