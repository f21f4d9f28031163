//! A shutdown source that the embedding program triggers.

use std::{convert::Infallible, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::{StreamExt, stream::BoxStream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    Result,
    seam::{ShutdownHold, ShutdownNews, ShutdownSource},
};

/// What a kubelet may be behind.
const BACKLOG: usize = 8;

#[derive(Debug, Default)]
struct State {
    followers: Vec<mpsc::Sender<ShutdownNews>>,
    /// Whether the node is shutting down.
    begun: bool,
}

/// A [`ShutdownSource`] for programs that hear of their machine's end in a way of their own, as from the cloud that takes it back. Clones are one
/// switch.
///
/// ```
/// # async fn example(agent: kube_node::Agent) {
/// let switch = kube_node::ShutdownSwitch::default();
/// let agent = agent.with_shutdown_source(std::sync::Arc::new(switch.clone()));
/// // … and when the time has come, as long as the kubelet runs:
/// switch.begin().await;
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct ShutdownSwitch(Arc<Mutex<State>>);

impl ShutdownSwitch {
    /// Tells that the node is shutting down, and returns when it may: once the kubelets that follow have ended their pods.
    pub async fn begin(&self) {
        let (guard, mut held) = mpsc::channel::<Infallible>(1);
        self.tell(true, || ShutdownNews::Begins(ShutdownHold::new(guard.clone()))).await;
        drop(guard);
        // Nothing ever comes, and that ends with the last hold.
        held.recv().await;
    }

    /// Tells that it stays after all. Pods that were told to end do so.
    pub async fn call_off(&self) {
        self.tell(false, || ShutdownNews::CalledOff).await;
    }

    async fn tell(&self, begun: bool, news: impl Fn() -> ShutdownNews) {
        let followers = {
            let mut state = self.0.lock();
            state.begun = begun;
            state.followers.retain(|follower| !follower.is_closed());
            state.followers.clone()
        };
        for follower in followers {
            // One that has just ended needs no news.
            let _ = follower.send(news()).await;
        }
    }
}

#[async_trait]
impl ShutdownSource for ShutdownSwitch {
    async fn follow(&self, _needed: Duration) -> Result<BoxStream<'static, ShutdownNews>> {
        let (sender, news) = mpsc::channel(BACKLOG);
        let mut state = self.0.lock();
        if state.begun {
            // Who waits for the others does not wait for this one.
            let _ = sender.try_send(ShutdownNews::Begins(ShutdownHold::default()));
        }
        state.followers.push(sender);
        Ok(ReceiverStream::new(news).boxed())
    }
}
