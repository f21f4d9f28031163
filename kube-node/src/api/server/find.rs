use super::route::ContainerPathParams;
use crate::{
    Error, Result,
    seam::{ContainerFilter, ContainerStatus, Runtime},
};

/// The labels that every kubelet sets on a pod's containers.
const LABELS: [&str; 3] =
    ["io.kubernetes.pod.namespace", "io.kubernetes.pod.name", "io.kubernetes.container.name"];

/// Returns a container's instances, newest first. If several pods had the same name, the youngest pod's
/// instances come first.
pub(super) async fn instances(
    runtime: &dyn Runtime,
    target: &ContainerPathParams,
) -> Result<Vec<ContainerStatus>> {
    let names = [&target.namespace, &target.pod, &target.container];
    let labels = LABELS.iter().zip(names).map(|(label, name)| ((*label).to_owned(), name.clone())).collect();
    let mut found = runtime.containers(&ContainerFilter { labels, ..ContainerFilter::default() }).await?;
    found.sort_by_key(|container| std::cmp::Reverse((container.created_at, container.attempt)));
    Ok(found)
}

/// Returns a container's newest instance.
pub(super) async fn newest(runtime: &dyn Runtime, target: &ContainerPathParams) -> Result<ContainerStatus> {
    instances(runtime, target).await?.into_iter().next().ok_or_else(|| container_not_found(target))
}

pub(super) fn container_not_found(target: &ContainerPathParams) -> Error {
    Error::not_found("container", format!("{}/{}/{}", target.namespace, target.pod, target.container))
}
