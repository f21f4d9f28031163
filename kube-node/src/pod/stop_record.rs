//! The part of a pod's spec that is needed to stop a container when the Pod object is out of reach.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, ContainerPort, Lifecycle, LifecycleHandler, Pod};
use serde::{Deserialize, Serialize};

use super::{
    names,
    spec::{ContainerKind, PodContainer, RestartPolicy, SYSTEM_CRITICAL_PRIORITY, priority},
};
use crate::seam::ContainerStatus;

/// The value of the container annotation [`names::STOP_RECORD`]. Containers outlive upgrades, so every field
/// has a default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct StopRecord {
    /// Whether the pod has a system priority.
    pub(crate) is_critical: bool,
    /// The position of a sidecar among the init containers.
    pub(crate) sidecar_index: Option<usize>,
    stop_signal: Option<String>,
    pre_stop: Option<LifecycleHandler>,
    /// The pod's IP, for an HTTP hook. The runtime does not know that of a `hostNetwork` pod.
    pub(crate) ip: Option<IpAddr>,
    /// The container's ports, which an HTTP hook may name.
    ports: Option<Vec<ContainerPort>>,
}

impl StopRecord {
    pub(crate) fn new(pod: &Pod, container: &PodContainer, ip: Option<IpAddr>) -> Self {
        let lifecycle = container.spec.lifecycle.clone().unwrap_or_default();
        let mut record = Self {
            is_critical: priority(pod) >= SYSTEM_CRITICAL_PRIORITY,
            stop_signal: lifecycle.stop_signal,
            pre_stop: lifecycle.pre_stop,
            ..Self::default()
        };

        if container.kind == ContainerKind::Sidecar {
            let mut init = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
            record.sidecar_index = init.position(|init| init.name == container.name());
        }
        if record.pre_stop.as_ref().is_some_and(|hook| hook.http_get.is_some()) {
            record.ip = ip;
            record.ports.clone_from(&container.spec.ports);
        }
        record
    }

    /// Reads a container's record. A container without the annotation has the default one.
    pub(crate) fn read(container: &ContainerStatus) -> Self {
        let Some(text) = container.annotations.get(names::STOP_RECORD) else { return Self::default() };

        serde_json::from_str(text).unwrap_or_else(|error| {
            tracing::debug!(container = %container.id, %error, "ignoring a container's malformed stop record");
            Self::default()
        })
    }

    /// Returns the annotation's value. Most containers need none.
    pub(crate) fn to_annotation(&self) -> Option<String> {
        if *self == Self::default() {
            return None;
        }

        // Serializing cannot fail, because the record contains no map with keys other than strings.
        serde_json::to_string(self).ok()
    }

    /// Returns a container that stops as the recorded one does.
    pub(crate) fn into_container(self, name: String) -> PodContainer {
        let kind = if self.sidecar_index.is_some() { ContainerKind::Sidecar } else { ContainerKind::App };
        let lifecycle =
            Lifecycle { pre_stop: self.pre_stop, stop_signal: self.stop_signal, post_start: None };
        let spec = Container { name, lifecycle: Some(lifecycle), ports: self.ports, ..Container::default() };
        PodContainer { kind, spec, target: None, policy: RestartPolicy::Never }
    }
}
