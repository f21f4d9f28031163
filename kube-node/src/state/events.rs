//! Records Kubernetes Events for pods and the node.

mod sorter;

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Client;
use kube_ctrl_informer::events::{self, EventRecord};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::Clock;
use sorter::EventSorter;

pub(crate) use kube_ctrl_informer::events::Severity as Level;

/// The source component of the kubelet's events.
const COMPONENT: &str = "kubelet";

/// Records events without blocking; a background task sends them to the API server.
#[derive(Debug, Clone)]
pub(crate) struct KubeletEventRecorder {
    recorder: events::Recorder,
    /// Present only while time is paused.
    sorter: Option<EventSorter>,
    host: String,
    node_uid: Arc<Mutex<Option<String>>>,
}

impl KubeletEventRecorder {
    /// Returns a recorder and the future that writes its events to the API server.
    pub(crate) fn new(
        client: Client,
        clock: Clock,
        host: String,
        shutdown: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (recorder, writer) = events::Recorder::new(client, clock);
        let sorter = if Clock::is_paused() { Some(EventSorter::spawn(recorder.clone())) } else { None };
        (Self { recorder, sorter, host, node_uid: Arc::default() }, writer.run(shutdown))
    }

    /// Records an event for a pod or one of its containers.
    pub(crate) fn pod(
        &self,
        pod: &Pod,
        container: Option<&str>,
        level: Level,
        reason: &'static str,
        message: String,
    ) {
        self.send(reference(pod, container), level, reason, message);
    }

    /// Sets the UID that later events for the node refer to.
    pub(crate) fn set_node_uid(&self, uid: Option<String>) {
        *self.node_uid.lock() = uid;
    }

    /// Records an event for the node. Until the Node is registered, its name stands in for its UID, which
    /// `kubectl describe node` also searches for.
    pub(crate) fn node(&self, name: &str, level: Level, reason: &'static str, message: String) {
        let regarding = ObjectReference {
            kind: Some("Node".to_owned()),
            name: Some(name.to_owned()),
            uid: Some(self.node_uid.lock().clone().unwrap_or_else(|| name.to_owned())),
            ..ObjectReference::default()
        };
        self.send(regarding, level, reason, message);
    }

    pub(crate) fn send(
        &self,
        regarding: ObjectReference,
        level: Level,
        reason: &'static str,
        message: String,
    ) {
        let regarding = ObjectReference { api_version: Some("v1".to_owned()), ..regarding };
        let mut event = EventRecord::new(COMPONENT, regarding, level, reason, message);
        event.instance = self.host.clone().into();
        match &self.sorter {
            Some(sorter) => sorter.record(event),
            None => self.recorder.record(event),
        }
    }
}

/// Builds the event's object reference for a pod or one of its containers.
pub(crate) fn reference(pod: &Pod, container: Option<&str>) -> ObjectReference {
    let meta = &pod.metadata;
    ObjectReference {
        kind: Some("Pod".to_owned()),
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        field_path: container.map(|container| container_path(pod, container)),
        ..ObjectReference::default()
    }
}

fn container_path(pod: &Pod, container: &str) -> String {
    let list = match &pod.spec {
        Some(spec) if spec.init_containers.iter().flatten().any(|init| init.name == container) => {
            "initContainers"
        }
        Some(spec) if spec.ephemeral_containers.iter().flatten().any(|debug| debug.name == container) => {
            "ephemeralContainers"
        }
        _ => "containers",
    };
    format!("spec.{list}{{{container}}}")
}
