//! Builds a pod without a manifest.

use std::fmt::Display;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, Toleration};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use crate::{Error, PodInfo};

/// Builds a [`PodInfo`]. An amount is a number or a Kubernetes quantity, such as `4`, `"500m"` or `"16Gi"`.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// use kube_sched::PodInfo;
///
/// let pod = PodInfo::builder("train").cpu("500m").resource("nvidia.com/gpu", 2).toleration("gpu").build()?;
/// assert_eq!((&*pod.key, pod.requests.base.milli_cpu), ("default/train", 500));
/// # Ok::<(), kube_sched::Error>(())
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct PodBuilder(Pod);

impl PodInfo {
    /// Starts a pod in the namespace `default`, with one container that requests nothing.
    pub fn builder(name: impl Into<String>) -> PodBuilder {
        let container = Container { name: "main".to_owned(), ..Container::default() };
        let spec = PodSpec { containers: vec![container], ..PodSpec::default() };
        let mut pod = Pod { spec: Some(spec), ..Pod::default() };
        pod.metadata.name = Some(name.into());
        PodBuilder(pod)
    }
}

impl PodBuilder {
    /// Sets the namespace.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.0.metadata.namespace = Some(namespace.into());
        self
    }

    /// Sets a label.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.metadata.labels.get_or_insert_default().insert(key.into(), value.into());
        self
    }

    /// Sets the pod's controller, such as the `ReplicaSet` named `web`. A simulation replaces a drained or preempted pod
    /// only if it has one. The reference has an `apiVersion` only for the built-in kinds that control pods.
    pub fn owner(mut self, kind: impl Into<String>, name: impl Into<String>) -> Self {
        let kind = kind.into();
        let name = name.into();
        let api_version = match kind.as_str() {
            "DaemonSet" | "ReplicaSet" | "StatefulSet" => "apps/v1",
            "Job" => "batch/v1",
            "Node" | "ReplicationController" => "v1",
            _ => "",
        };

        let owner = OwnerReference {
            api_version: api_version.to_owned(),
            uid: format!("{kind}/{name}"),
            kind,
            name,
            controller: Some(true),
            block_owner_deletion: None,
        };
        self.0.metadata.owner_references = Some(vec![owner]);
        self
    }

    /// Requests CPU, in cores.
    pub fn cpu(self, amount: impl Display) -> Self {
        self.resource("cpu", amount)
    }

    /// Requests memory, in bytes.
    pub fn memory(self, amount: impl Display) -> Self {
        self.resource("memory", amount)
    }

    /// Requests any resource, such as `nvidia.com/gpu`, for the first container.
    pub fn resource(mut self, name: impl Into<String>, amount: impl Display) -> Self {
        let containers = &mut self.spec().containers;
        if containers.is_empty() {
            containers.push(Container::default());
        }

        let requests = containers[0].resources.get_or_insert_default().requests.get_or_insert_default();
        requests.insert(name.into(), Quantity(amount.to_string()));
        self
    }

    /// Tolerates every taint with this key.
    pub fn toleration(mut self, key: impl Into<String>) -> Self {
        let toleration = Toleration {
            key: Some(key.into()),
            operator: Some("Exists".to_owned()),
            ..Toleration::default()
        };
        self.spec().tolerations.get_or_insert_default().push(toleration);
        self
    }

    /// Requires a node with this label.
    pub fn node_selector(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.spec().node_selector.get_or_insert_default().insert(key.into(), value.into());
        self
    }

    /// Sets the priority, with which the pod may preempt those of a lower one. Default 0.
    pub fn priority(mut self, priority: i32) -> Self {
        self.spec().priority = Some(priority);
        self
    }

    /// Changes any other field of the Pod, such as its affinity.
    pub fn with(mut self, change: impl FnOnce(&mut Pod)) -> Self {
        change(&mut self.0);
        self
    }

    /// Defaults, admits and parses the pod.
    ///
    /// # Errors
    /// As from [`PodInfo::parse`], such as [`Error::Quantity`] for a malformed amount.
    pub fn build(self) -> Result<PodInfo, Error> {
        PodInfo::parse(self.0)
    }

    fn spec(&mut self) -> &mut PodSpec {
        self.0.spec.get_or_insert_default()
    }
}
