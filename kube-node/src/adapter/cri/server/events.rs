//! The handler for the `GetContainerEvents` RPC.

use std::sync::Arc;

use cri_client::v1::{self, ContainerEventType as Type};
use futures::stream::{BoxStream, StreamExt};

use super::lookup::optional;
use super::{CriService, report};
use crate::seam::{RuntimeEvent, RuntimeEventKind as Kind, SandboxFilter, SandboxState, SandboxStatus};
use crate::{Error, Result};

/// The object that an event is about. CRI reports a sandbox like a container, with the sandbox's ID as the
/// container ID.
enum EventSubject {
    Container(Type),
    Sandbox,
}

impl CriService {
    /// Streams container events. CRI has no event that requests a relist, so the stream fails if events are
    /// lost, and clients relist when they reconnect.
    pub(super) fn events(self: Arc<Self>) -> BoxStream<'static, Result<v1::ContainerEventResponse>> {
        let events = self.runtime.events();
        events.then(move |event| Arc::clone(&self).event_response(event)).boxed()
    }

    /// Converts an event to CRI, which sends the statuses of the sandbox and its containers along with it.
    async fn event_response(self: Arc<Self>, event: RuntimeEvent) -> Result<v1::ContainerEventResponse> {
        let created_at = report::unix_nanos(self.clock.now());
        let (id, subject) = match event.kind {
            Kind::ContainerCreated(id) => (id.0, EventSubject::Container(Type::ContainerCreatedEvent)),
            Kind::ContainerStarted(id) => (id.0, EventSubject::Container(Type::ContainerStartedEvent)),
            Kind::ContainerExited(id) => (id.0, EventSubject::Container(Type::ContainerStoppedEvent)),
            Kind::ContainerRemoved(id) => (id.0, EventSubject::Container(Type::ContainerDeletedEvent)),
            Kind::SandboxChanged(id) => (id.0, EventSubject::Sandbox),
            // This is `Lagged`, or a kind that CRI cannot express. Either way the client has to relist.
            _ => return Err(Error::Unavailable { what: "event stream", reason: "events were lost".into() }),
        };

        let (event_type, sandbox) = match subject {
            EventSubject::Container(event_type) => {
                (event_type, self.container_sandbox(&id, &event.pod_uid).await?)
            }
            EventSubject::Sandbox => {
                let sandbox = optional(self.sandbox(&id).await)?;
                (sandbox_event_type(sandbox.as_ref()), sandbox)
            }
        };

        // Clients need the pod UID even if the sandbox has been removed.
        let mut sandbox = sandbox.unwrap_or_default();
        sandbox.pod.uid = event.pod_uid;

        let config = optional(self.runtime.inspect_sandbox(&sandbox.id).await)?.flatten();
        Ok(v1::ContainerEventResponse {
            container_id: id,
            container_event_type: event_type.into(),
            created_at,
            containers_statuses: self.container_statuses(&sandbox.id).await?,
            pod_sandbox_status: Some(report::sandbox_status(sandbox, config.as_ref())),
        })
    }

    /// Returns a container's sandbox, or the pod's newest sandbox if the container has been removed.
    async fn container_sandbox(&self, container: &str, pod_uid: &str) -> Result<Option<SandboxStatus>> {
        let container = optional(self.container(container).await)?;
        let sandbox_id = container.map(|container| container.sandbox);
        let filter = SandboxFilter { id: sandbox_id, ..SandboxFilter::of_pod(pod_uid) };

        let sandboxes = self.runtime.sandboxes(&filter).await?;
        Ok(sandboxes.into_iter().max_by_key(|sandbox| sandbox.attempt))
    }
}

/// Derives the type of a sandbox's event from its current state, since the runtime only reports that it changed.
fn sandbox_event_type(sandbox: Option<&SandboxStatus>) -> Type {
    match sandbox.map(|sandbox| sandbox.state) {
        Some(SandboxState::Ready) => Type::ContainerStartedEvent,
        Some(SandboxState::NotReady) => Type::ContainerStoppedEvent,
        None => Type::ContainerDeletedEvent,
    }
}
