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

/// A snapshot of all sandboxes and containers by ID, each with its pod UID and state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RuntimeSnapshot {
    pub(super) sandboxes: BTreeMap<String, (String, bool)>,
    pub(super) containers: BTreeMap<String, (String, ContainerState)>,
}

/// Publishes runtime events. Never returns.
pub(super) async fn watch(
    client: Client,
    events: broadcast::Sender<RuntimeEvent>,
    mut snapshot: RuntimeSnapshot,
) {
    let publish = |event| {
        // Having no subscribers is not an error.
        let _no_subscribers = events.send(event);
    };
    let mut event_stream = open_event_stream(client.clone(), Duration::ZERO);
    let mut period = RELIST_PERIOD;
    let mut next = Instant::now() + period;
    loop {
        tokio::select! {
            item = event_stream.next() => match item {
                Some(Ok(event)) => {
                    period = EVENTED_RELIST_PERIOD;
                    snapshot.apply(&event).into_iter().for_each(publish);
                }
                Some(Err(Error::Unsupported { .. })) => event_stream = stream::pending().boxed(),
                ended => {
                    tracing::debug!(?ended, "the CRI event stream ended");
                    event_stream = open_event_stream(client.clone(), RELIST_PERIOD);
                    period = RELIST_PERIOD;
                    next = Instant::now();
                }
            },
            () = sleep_until(next) => {
                match RuntimeSnapshot::fetch(&client).await {
                    Ok(now) => {
                        snapshot.diff(&now).into_iter().for_each(publish);
                        snapshot = now;
                    }
                    Err(error) => tracing::debug!(%error, "failed to relist the container runtime"),
                }
                next = Instant::now() + period;
            }
        }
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
        let sandbox = |item: v1::PodSandbox| {
            let ready = item.state() == v1::PodSandboxState::SandboxReady;
            (item.id, (item.metadata.unwrap_or_default().uid, ready))
        };
        let sandboxes: BTreeMap<_, _> = sandboxes.into_iter().map(sandbox).collect();
        let container = |item: v1::Container| {
            let uid = sandboxes.get(&item.pod_sandbox_id).map(|(uid, _)| uid.clone()).unwrap_or_default();
            let state = container::state(item.state());
            (item.id, (uid, state))
        };
        let containers = containers.into_iter().map(container).collect();
        Self { sandboxes, containers }
    }

    /// Returns the events that explain the difference between this snapshot and `new`.
    pub(super) fn diff(&self, new: &Self) -> Vec<RuntimeEvent> {
        let sandbox = |id: &String, uid: &String| RuntimeEvent {
            pod_uid: uid.clone(),
            kind: RuntimeEventKind::SandboxChanged(SandboxId(id.clone())),
        };
        let changed = new.sandboxes.iter().filter(|(id, now)| self.sandboxes.get(*id) != Some(now));
        let gone = self.sandboxes.iter().filter(|(id, _)| !new.sandboxes.contains_key(*id));
        let mut events: Vec<_> = changed.chain(gone).map(|(id, (uid, _))| sandbox(id, uid)).collect();
        for (id, (uid, state)) in &new.containers {
            let before = self.containers.get(id).map(|(_, state)| *state);
            events.extend(
                transition_events(before, *state, id).map(|kind| RuntimeEvent { pod_uid: uid.clone(), kind }),
            );
        }
        for (id, (uid, _)) in &self.containers {
            if !new.containers.contains_key(id) {
                let kind = RuntimeEventKind::ContainerRemoved(ContainerId(id.clone()));
                events.push(RuntimeEvent { pod_uid: uid.clone(), kind });
            }
        }
        events
    }

    /// Applies a streamed event to the snapshot, so that the next relist does not repeat it, and returns the
    /// resulting changes.
    pub(super) fn apply(&mut self, event: &v1::ContainerEventResponse) -> Vec<RuntimeEvent> {
        let id = event.container_id.clone();
        let sandbox = event.pod_sandbox_status.clone().unwrap_or_default();
        let ready = sandbox.state() == v1::PodSandboxState::SandboxReady;
        let deleted = event.container_event_type() == v1::ContainerEventType::ContainerDeletedEvent;
        let before = Self {
            sandboxes: self.sandboxes.remove_entry(&id).into_iter().collect(),
            containers: self.containers.remove_entry(&id).into_iter().collect(),
        };
        let cached_uid = before.sandboxes.values().map(|(uid, _)| uid);
        let cached_uid = cached_uid.chain(before.containers.values().map(|(uid, _)| uid)).next().cloned();
        let uid = sandbox.metadata.map(|metadata| metadata.uid).or(cached_uid).unwrap_or_default();
        let mut after = Self::default();
        match (id == sandbox.id || !before.sandboxes.is_empty(), deleted) {
            (_, true) => {}
            (true, false) => drop(after.sandboxes.insert(id, (uid, ready))),
            (false, false) => drop(after.containers.insert(id, (uid, state_from_event(event)))),
        }
        let events = before.diff(&after);
        self.sandboxes.append(&mut after.sandboxes);
        self.containers.append(&mut after.containers);
        events
    }
}

fn state_from_event(event: &v1::ContainerEventResponse) -> ContainerState {
    match event.container_event_type() {
        v1::ContainerEventType::ContainerCreatedEvent => ContainerState::Created,
        v1::ContainerEventType::ContainerStartedEvent => ContainerState::Running,
        _ => ContainerState::Exited,
    }
}

/// Returns the lifecycle events that take a container from one state to another.
fn transition_events(
    before: Option<ContainerState>,
    now: ContainerState,
    id: &str,
) -> impl Iterator<Item = RuntimeEventKind> {
    let id = || ContainerId(id.to_owned());
    let created = before.is_none().then(|| RuntimeEventKind::ContainerCreated(id()));
    let step = match now {
        _ if before == Some(now) => None,
        ContainerState::Created => None,
        ContainerState::Running => Some(RuntimeEventKind::ContainerStarted(id())),
        ContainerState::Exited | ContainerState::Unknown => Some(RuntimeEventKind::ContainerExited(id())),
    };
    created.into_iter().chain(step)
}
