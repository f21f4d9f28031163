//! Events in the API, as `kubectl describe` shows them.

use k8s_openapi::api::core::v1::{ObjectReference, Pod, PodSpec};
use kube::Client;
use kube_ctrl_informer::events::{self, Happening};
use tokio_util::sync::CancellationToken;

use crate::Clock;

pub(crate) use kube_ctrl_informer::events::Severity as Level;

/// Who reports.
const COMPONENT: &str = "kubelet";

/// Takes events without waiting.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    recorder: events::Recorder,
    host: String,
}

impl Recorder {
    /// A recorder and the task that writes what it takes.
    pub(crate) fn new(
        client: Client,
        clock: Clock,
        host: String,
        shutdown: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (recorder, writer) = events::Recorder::new(client, clock);
        (Self { recorder, host }, writer.run(shutdown))
    }

    /// An event about a pod, or about one of its containers.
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

    /// An event about the node. Its uid is its name, as upstream has it.
    pub(crate) fn node(&self, name: &str, level: Level, reason: &'static str, message: String) {
        let about = ObjectReference {
            kind: Some("Node".to_owned()),
            name: Some(name.to_owned()),
            uid: Some(name.to_owned()),
            ..ObjectReference::default()
        };
        self.send(about, level, reason, message);
    }

    pub(crate) fn send(&self, about: ObjectReference, level: Level, reason: &'static str, message: String) {
        let about = ObjectReference { api_version: Some("v1".to_owned()), ..about };
        let mut happening = Happening::new(COMPONENT, about, level, reason, message);
        happening.instance = self.host.clone().into();
        self.recorder.record(happening);
    }
}

/// A pod, or one of its containers, as events name it.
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
    let spec = pod.spec.as_ref();
    let has_init =
        |spec: &PodSpec| spec.init_containers.iter().flatten().any(|known| known.name == container);
    let has_ephemeral =
        |spec: &PodSpec| spec.ephemeral_containers.iter().flatten().any(|known| known.name == container);
    match spec {
        Some(spec) if has_init(spec) => format!("spec.initContainers{{{container}}}"),
        Some(spec) if has_ephemeral(spec) => format!("spec.ephemeralContainers{{{container}}}"),
        _ => format!("spec.containers{{{container}}}"),
    }
}
