//! The `/pods` and `/runningpods` endpoints.

use k8s_openapi::{
    api::core::v1::{Container, Pod, PodSpec},
    apimachinery::pkg::apis::meta::v1::{ListMeta, ObjectMeta},
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    seam::{
        ContainerFilter, ContainerState, ContainerStatus, PodRef, Runtime, SandboxFilter, SandboxState,
        SandboxStatus,
    },
    state::pod_table::PodTable,
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PodList<T> {
    api_version: &'static str,
    kind: &'static str,
    metadata: ListMeta,
    items: Vec<T>,
}

impl<T> PodList<T> {
    fn new(items: Vec<T>) -> Self {
        Self { api_version: "v1", kind: "PodList", metadata: ListMeta::default(), items }
    }
}

/// An item of `/runningpods`. Unlike a [`Pod`], it has no `kind` and `apiVersion`.
#[derive(Serialize)]
struct RunningPod {
    metadata: ObjectMeta,
    spec: PodSpec,
}

/// Returns the pods assigned to the node, including static pods, as a `PodList`.
pub(super) fn pods(table: &PodTable) -> Value {
    let all = table.all();
    let items: Vec<&Pod> = all.iter().map(|pod| &**pod).collect();
    json!(PodList::new(items))
}

/// Returns the pods that have a ready sandbox, with only the fields that the container runtime knows.
pub(super) async fn running_pods(runtime: &dyn Runtime) -> crate::Result<Value> {
    let sandboxes = runtime.sandboxes(&SandboxFilter::default()).await?;
    let containers = runtime.containers(&ContainerFilter::default()).await?;

    let ready = sandboxes.iter().filter(|sandbox| sandbox.state == SandboxState::Ready);
    let items: Vec<RunningPod> = ready.map(|sandbox| running_pod(sandbox, &containers)).collect();
    Ok(json!(PodList::new(items)))
}

fn running_pod(sandbox: &SandboxStatus, containers: &[ContainerStatus]) -> RunningPod {
    let containers = containers
        .iter()
        .filter(|container| container.sandbox == sandbox.id && container.state == ContainerState::Running)
        .map(|container| Container {
            name: container.name.clone(),
            image: Some(container.image.clone()),
            ..Container::default()
        })
        .collect();

    let PodRef { namespace, name, uid } = sandbox.pod.clone();
    RunningPod {
        metadata: ObjectMeta {
            namespace: Some(namespace),
            name: Some(name),
            uid: Some(uid),
            ..ObjectMeta::default()
        },
        spec: PodSpec { containers, ..PodSpec::default() },
    }
}
