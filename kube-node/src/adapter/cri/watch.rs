//! Generates runtime events, like upstream's PLEG. Uses the CRI event stream if the runtime has one, and
//! always relists and diffs as well, because streamed events can be lost.

use std::{collections::BTreeMap, time::Duration};

use cri_client::{Client, Error, Events, v1};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::broadcast;
use tokio::time::{Instant, sleep, sleep_until};

use super::container;
use crate::seam::{ContainerId, ContainerState, RuntimeEvent, RuntimeEventKind, SandboxId};

/// The relist period while no events are streamed. Also the delay before reopening the event stream.
const RELIST_PERIOD: Duration = Duration::from_secs(1);
/// The relist period while the CRI event stream works.
const EVENTED_RELIST_PERIOD: Duration = Duration::from_secs(10);

/// A snapshot of all sandboxes and containers, by ID.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RuntimeSnapshot {
    pub(super) sandboxes: BTreeMap<String, SandboxRecord>,
    pub(super) containers: BTreeMap<String, ContainerRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SandboxRecord {
    pub(super) pod_uid: String,
    pub(super) is_ready: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContainerRecord {
    pub(super) pod_uid: String,
    pub(super) state: ContainerState,
}

/// Publishes runtime events. Never returns.
pub(super) async fn watch(
    client: Client,
    sender: broadcast::Sender<RuntimeEvent>,
    mut snapshot: RuntimeSnapshot,
) {
    let mut event_stream = open_event_stream(client.clone(), Duration::ZERO);
    let mut period = RELIST_PERIOD;
    let mut next_relist = Instant::now() + period;

    loop {
        tokio::select! {
            item = event_stream.next() => match item {
                Some(Ok(event)) => {
                    period = EVENTED_RELIST_PERIOD;
                    publish(&sender, snapshot.apply(&event));
                }
                Some(Err(Error::Unsupported { .. })) => {
                    tracing::debug!("the container runtime does not stream events, relying on relisting");
                    event_stream = stream::pending().boxed();
                }
                ended => {
                    tracing::debug!(?ended, "the CRI event stream ended");
                    event_stream = open_event_stream(client.clone(), RELIST_PERIOD);
                    // Events may have been lost, so relist at once.
                    period = RELIST_PERIOD;
                    next_relist = Instant::now();
                }
            },
            () = sleep_until(next_relist) => {
                match RuntimeSnapshot::fetch(&client).await {
                    Ok(current) => {
                        publish(&sender, snapshot.diff(&current));
                        snapshot = current;
                    }
                    Err(error) => tracing::debug!(%error, "failed to relist the container runtime"),
                }
                next_relist = Instant::now() + period;
            }
        }
    }
}

fn publish(sender: &broadcast::Sender<RuntimeEvent>, events: Vec<RuntimeEvent>) {
    for event in events {
        // Having no subscribers is not an error.
        let _ = sender.send(event);
    }
}

/// Returns the CRI event stream, which is opened lazily after `delay`. A server may not respond until its
/// first event, and relisting must not wait for that.
fn open_event_stream(client: Client, delay: Duration) -> Events {
    let opening = async move {
        sleep(delay).await;
        client.container_events().await
    };
    stream::once(opening).try_flatten().boxed()
}

impl RuntimeSnapshot {
    /// Lists all sandboxes and containers in the runtime.
    pub(super) async fn fetch(client: &Client) -> cri_client::Result<Self> {
        let sandboxes = client.list_pod_sandbox(v1::ListPodSandboxRequest::default()).await?.items;
        let containers = client.list_containers(v1::ListContainersRequest::default()).await?.containers;
        Ok(Self::from_lists(sandboxes, containers))
    }

    pub(super) fn from_lists(sandboxes: Vec<v1::PodSandbox>, containers: Vec<v1::Container>) -> Self {
        let mut snapshot = Self::default();
        for item in sandboxes {
            let is_ready = item.state() == v1::PodSandboxState::SandboxReady;
            let pod_uid = item.metadata.unwrap_or_default().uid;
            snapshot.sandboxes.insert(item.id, SandboxRecord { pod_uid, is_ready });
        }

        // CRI lists a container without its pod, so the UID comes from its sandbox.
        for item in containers {
            let sandbox = snapshot.sandboxes.get(&item.pod_sandbox_id);
            let pod_uid = sandbox.map_or_default(|sandbox| sandbox.pod_uid.clone());
            let state = container::state(item.state());
            snapshot.containers.insert(item.id, ContainerRecord { pod_uid, state });
        }
        snapshot
    }

    /// Returns the events that explain the difference between this snapshot and `new`.
    pub(super) fn diff(&self, new: &Self) -> Vec<RuntimeEvent> {
        let mut events = Vec::new();

        let changed = new.sandboxes.iter().filter(|(id, sandbox)| self.sandboxes.get(*id) != Some(sandbox));
        let removed = self.sandboxes.iter().filter(|(id, _)| !new.sandboxes.contains_key(*id));
        for (id, sandbox) in changed.chain(removed) {
            let kind = RuntimeEventKind::SandboxChanged(SandboxId(id.clone()));
            events.push(RuntimeEvent { pod_uid: sandbox.pod_uid.clone(), kind });
        }

        for (id, container) in &new.containers {
            let old_state = self.containers.get(id).map(|old| old.state);
            if old_state == Some(container.state) {
                continue;
            }
            if old_state.is_none() {
                events.push(container.event(RuntimeEventKind::ContainerCreated(ContainerId(id.clone()))));
            }
            match container.state {
                ContainerState::Created => {}
                ContainerState::Running => {
                    events.push(container.event(RuntimeEventKind::ContainerStarted(ContainerId(id.clone()))));
                }
                ContainerState::Exited | ContainerState::Unknown => {
                    events.push(container.event(RuntimeEventKind::ContainerExited(ContainerId(id.clone()))));
                }
            }
        }

        for (id, container) in &self.containers {
            if !new.containers.contains_key(id) {
                events.push(container.event(RuntimeEventKind::ContainerRemoved(ContainerId(id.clone()))));
            }
        }
        events
    }

    /// Applies a streamed event to the snapshot, so that the next relist does not repeat it, and returns the
    /// resulting changes.
    pub(super) fn apply(&mut self, event: &v1::ContainerEventResponse) -> Vec<RuntimeEvent> {
        let id = event.container_id.clone();
        let sandbox = event.pod_sandbox_status.clone().unwrap_or_default();

        // The event concerns one object, so only that object is diffed. CRI reports a sandbox like a container,
        // with the sandbox's ID as the container ID.
        let before = self.take(&id);
        let is_sandbox = id == sandbox.id || !before.sandboxes.is_empty();
        let is_ready = sandbox.state() == v1::PodSandboxState::SandboxReady;
        let pod_uid = match sandbox.metadata {
            Some(metadata) => metadata.uid,
            None => before.pod_uid(&id).unwrap_or_default().to_owned(),
        };

        let mut after = Self::default();
        if event.container_event_type() != v1::ContainerEventType::ContainerDeletedEvent {
            if is_sandbox {
                after.sandboxes.insert(id, SandboxRecord { pod_uid, is_ready });
            } else {
                after.containers.insert(id, ContainerRecord { pod_uid, state: state_from_event(event) });
            }
        }

        let events = before.diff(&after);
        self.sandboxes.append(&mut after.sandboxes);
        self.containers.append(&mut after.containers);
        events
    }

    /// Moves the sandbox or container with this ID into a snapshot of its own.
    fn take(&mut self, id: &str) -> Self {
        let mut taken = Self::default();
        if let Some((id, sandbox)) = self.sandboxes.remove_entry(id) {
            taken.sandboxes.insert(id, sandbox);
        }
        if let Some((id, container)) = self.containers.remove_entry(id) {
            taken.containers.insert(id, container);
        }
        taken
    }

    /// Returns the pod UID of the sandbox or container with this ID.
    fn pod_uid(&self, id: &str) -> Option<&str> {
        if let Some(sandbox) = self.sandboxes.get(id) {
            return Some(sandbox.pod_uid.as_str());
        }
        self.containers.get(id).map(|container| container.pod_uid.as_str())
    }
}

impl ContainerRecord {
    fn event(&self, kind: RuntimeEventKind) -> RuntimeEvent {
        RuntimeEvent { pod_uid: self.pod_uid.clone(), kind }
    }
}

fn state_from_event(event: &v1::ContainerEventResponse) -> ContainerState {
    match event.container_event_type() {
        v1::ContainerEventType::ContainerCreatedEvent => ContainerState::Created,
        v1::ContainerEventType::ContainerStartedEvent => ContainerState::Running,
        _ => ContainerState::Exited,
    }
}
