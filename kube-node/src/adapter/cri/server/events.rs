//! `GetContainerEvents`.

use std::sync::Arc;

use cri_client::v1::{self, ContainerEventType as Type};
use futures::stream::{BoxStream, StreamExt};

use super::find::optional;
use super::{Service, report};
use crate::seam::{RuntimeEvent, RuntimeEventKind as Kind, SandboxFilter, SandboxState, SandboxStatus};
use crate::{Error, Result};

impl Service {
    /// CRI has no event that says to relist. The stream fails instead, and clients relist when they open it again.
    pub(super) fn events(self: Arc<Self>) -> BoxStream<'static, Result<v1::ContainerEventResponse>> {
        let events = self.runtime.events();
        let describe = move |event| {
            let service = self.clone();
            async move { service.event(event).await }
        };
        events.then(describe).boxed()
    }

    async fn event(
        &self,
        RuntimeEvent { pod_uid, kind }: RuntimeEvent,
    ) -> Result<v1::ContainerEventResponse> {
        let created_at = report::nanos(self.clock.now());
        let (id, what) = match kind {
            Kind::ContainerCreated(id) => (id.0, Some(Type::ContainerCreatedEvent)),
            Kind::ContainerStarted(id) => (id.0, Some(Type::ContainerStartedEvent)),
            Kind::ContainerExited(id) => (id.0, Some(Type::ContainerStoppedEvent)),
            Kind::ContainerRemoved(id) => (id.0, Some(Type::ContainerDeletedEvent)),
            Kind::SandboxChanged(id) => (id.0, None),
            _ => return Err(Error::Unavailable { what: "event stream", reason: "events were lost".into() }),
        };
        let sandbox = match what {
            Some(_) => self.sandbox_of(&id, &pod_uid).await?,
            None => optional(self.sandbox(&id).await)?,
        };
        let what = what.unwrap_or(match sandbox.as_ref().map(|sandbox| sandbox.state) {
            Some(SandboxState::Ready) => Type::ContainerStartedEvent,
            Some(SandboxState::NotReady) => Type::ContainerStoppedEvent,
            None => Type::ContainerDeletedEvent,
        });
        // Of a sandbox that is gone, clients still need the pod's UID.
        let mut sandbox = sandbox.unwrap_or_default();
        sandbox.pod.uid = pod_uid;
        let config = optional(self.runtime.inspect_sandbox(&sandbox.id).await)?.flatten();
        Ok(v1::ContainerEventResponse {
            container_id: id,
            container_event_type: what.into(),
            created_at,
            containers_statuses: self.container_statuses(&sandbox.id).await?,
            pod_sandbox_status: Some(report::sandbox_status(sandbox, config.as_ref())),
        })
    }

    /// The sandbox of a container; of one that is gone, its pod's newest.
    async fn sandbox_of(&self, container: &str, pod_uid: &str) -> Result<Option<SandboxStatus>> {
        let own = optional(self.container(container).await)?.map(|container| container.sandbox);
        let found =
            self.runtime.sandboxes(&SandboxFilter { id: own, ..SandboxFilter::of_pod(pod_uid) }).await?;
        Ok(found.into_iter().max_by_key(|sandbox| sandbox.attempt))
    }
}
