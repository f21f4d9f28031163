//! The three lists of container statuses in a pod's status.

use k8s_openapi::api::core::v1::ContainerStatus;

use super::{PodStatusContext, container_status, messages};
use crate::pod::{plan::PodSyncInput, spec::ContainerKind};

/// Init containers are in the order of the spec, and the others are sorted by name.
#[derive(Default)]
pub(super) struct ContainerStatuses {
    pub(super) init: Vec<ContainerStatus>,
    pub(super) apps: Vec<ContainerStatus>,
    pub(super) ephemeral: Vec<ContainerStatus>,
}

impl ContainerStatuses {
    pub(super) fn compute(input: &PodSyncInput<'_>, is_final: bool, node: &PodStatusContext) -> Self {
        let mut statuses = Self::default();

        for container in input.containers {
            let list = match container.kind {
                ContainerKind::Init | ContainerKind::Sidecar => &mut statuses.init,
                ContainerKind::App => &mut statuses.apps,
                ContainerKind::Ephemeral => &mut statuses.ephemeral,
            };
            let status = container_status(input, container, is_final, node);
            list.push(messages::truncated(status, input.containers.len()));
        }

        statuses.apps.sort_by(|a, b| a.name.cmp(&b.name));
        statuses.ephemeral.sort_by(|a, b| a.name.cmp(&b.name));
        statuses
    }
}
