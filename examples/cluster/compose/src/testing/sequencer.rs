//! Orders API requests and runtime calls, so that test runs are deterministic.
//!
//! tokio wakes `select!` branches and `watch` channel receivers in a random order, which stable Rust cannot
//! seed. So this module orders the tasks' effects instead of the tasks: components act only through calls,
//! which are released one at a time in sorted order. A paused clock advances only when all tasks are idle, so
//! all effects of a call are complete one millisecond later.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{ContainerConfig, ContainerId, Runtime, SandboxConfig, SandboxId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::wrap::{RuntimeWrapper, async_trait};

/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
/// The capacity of the call channel. Further callers wait.
const QUEUE_CAPACITY: usize = 1024;
/// A task that yields resumes when the run queue is empty, or after 61 other tasks.
const YIELDS_UNTIL_IDLE: usize = 3;

/// The position of a call in the queue. The fields are compared in the order of their declaration.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    time: Instant,
    description: String,
    body: Bytes,
}

/// A call, and the channel that releases it.
type QueuedCall = (SortKey, oneshot::Sender<()>);

/// Releases calls one at a time. The default, for real time, releases them immediately.
#[derive(Clone, Debug, Default)]
pub(super) struct Sequencer(Option<mpsc::Sender<QueuedCall>>);

impl Sequencer {
    /// Spawns a sequencer, which stops when its last clone is dropped.
    pub(super) fn spawn() -> Self {
        let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(release_in_order(queue));
        Self(Some(sender))
    }

    /// Waits until the described call may proceed.
    pub(super) async fn turn(&self, description: String, body: Bytes) {
        let Some(sender) = &self.0 else { return };
        let (release_tx, release_rx) = oneshot::channel();
        let sort_key = SortKey { time: Instant::now(), description, body };

        // The send and the receive fail only when the runtime shuts down.
        let _ = sender.send((sort_key, release_tx)).await;
        let _ = release_rx.await;
    }

    /// Lets the other tasks finish their work of this instant.
    pub(super) async fn settle(&self) {
        if self.0.is_some() {
            yield_until_idle().await;
        }
    }
}

async fn yield_until_idle() {
    for _ in 0..YIELDS_UNTIL_IDLE {
        tokio::task::yield_now().await;
    }
}

async fn release_in_order(mut queue: mpsc::Receiver<QueuedCall>) {
    let mut waiting = BTreeMap::<SortKey, Vec<oneshot::Sender<()>>>::new();
    loop {
        if waiting.is_empty() {
            let Some((sort_key, release_tx)) = queue.recv().await else { return };
            waiting.entry(sort_key).or_default().push(release_tx);
        }

        tokio::time::sleep(TICK).await;
        // Other timers of this instant must not race with the released call.
        yield_until_idle().await;
        while let Ok((sort_key, release_tx)) = queue.try_recv() {
            waiting.entry(sort_key).or_default().push(release_tx);
        }

        // Identical calls are released together, because their order cannot matter. An abandoned call takes
        // no turn, because it is random whether a cancelled task got as far as making it.
        while let Some((_, identical)) = waiting.pop_first() {
            let mut has_released = false;
            for release_tx in identical {
                has_released |= release_tx.send(()).is_ok();
            }
            if has_released {
                break;
            }
        }
    }
}

/// Orders the runtime calls that allocate IDs and pod IPs.
pub(super) struct SequencedRuntime {
    pub(super) runtime: FakeRuntime,
    pub(super) sequencer: Sequencer,
}

#[async_trait]
impl RuntimeWrapper for SequencedRuntime {
    fn inner(&self) -> &dyn Runtime {
        &self.runtime
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> kube_node::Result<SandboxId> {
        self.sequencer.turn(format!("sandbox {}", config.pod.uid), Bytes::new()).await;
        self.runtime.run_sandbox(config).await
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> kube_node::Result<ContainerId> {
        self.sequencer.turn(format!("container {} {}", pod.pod.uid, config.name), Bytes::new()).await;
        self.runtime.create_container(sandbox, config, pod).await
    }
}
