//! Finds the container that a request names, by the labels that every kubelet sets on a pod's containers.

use super::route::ContainerPathParams;
use crate::{
    Error, Result,
    pod::names,
    seam::{ContainerFilter, ContainerStatus, Runtime},
};

/// Returns a container's instances, newest first. If several pods had the same name, the youngest pod's
/// instances come first.
pub(super) async fn instances(
    runtime: &dyn Runtime,
    target: &ContainerPathParams,
) -> Result<Vec<ContainerStatus>> {
    let labels = [
        (names::POD_NAMESPACE.to_owned(), target.namespace.clone()),
        (names::POD_NAME.to_owned(), target.pod.clone()),
        (names::CONTAINER_NAME.to_owned(), target.container.clone()),
    ];
    let filter = ContainerFilter { labels: labels.into(), ..ContainerFilter::default() };

    let mut found = runtime.containers(&filter).await?;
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
