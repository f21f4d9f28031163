//! The kinds that a restore tells apart.

use kube::api::ApiResource;

/// The API groups with namespaced built-in resources.
const BUILT_IN_GROUPS: [&str; 14] = [
    "",
    "apps",
    "autoscaling",
    "batch",
    "certificates.k8s.io",
    "coordination.k8s.io",
    "discovery.k8s.io",
    "events.k8s.io",
    "networking.k8s.io",
    "policy",
    "rbac.authorization.k8s.io",
    "resource.k8s.io",
    "scheduling.k8s.io",
    "storage.k8s.io",
];

/// A kind, or a group of kinds that are restored alike. The variants are in the order of creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Namespace,
    /// It precedes Secrets, since a token Secret without its ServiceAccount is deleted.
    ServiceAccount,
    Secret,
    ConfigMap,
    Claim,
    Service,
    Endpoints,
    EndpointSlice,
    /// Any other built-in kind, such as a Role. None of them starts a pod.
    Passive,
    NetworkPolicy,
    RoleBinding,
    ControllerRevision,
    /// Events, Leases and the like, which describe processes that have ended.
    Transient,
    Pod,
    /// It follows PVCs and bare pods, which may be older than its limits, and precedes the controllers, whose pods
    /// need its defaults.
    LimitRange,
    /// It follows what it counts, since a namespace may hold more than its quota admits, but precedes the controllers.
    ResourceQuota,
    ReplicaSet,
    Job,
    Deployment,
    StatefulSet,
    /// A DaemonSet or ReplicationController.
    OtherWorkload,
    CronJob,
    Custom,
    Ingress,
}

impl Kind {
    pub(super) fn of(resource: &ApiResource) -> Self {
        match (resource.group.as_str(), resource.kind.as_str()) {
            ("", "Namespace") => Self::Namespace,
            ("", "ServiceAccount") => Self::ServiceAccount,
            ("", "Secret") => Self::Secret,
            ("", "ConfigMap") => Self::ConfigMap,
            ("", "PersistentVolumeClaim") => Self::Claim,
            ("", "Service") => Self::Service,
            ("", "Endpoints") => Self::Endpoints,
            ("", "Pod") => Self::Pod,
            ("", "LimitRange") => Self::LimitRange,
            ("", "ResourceQuota") => Self::ResourceQuota,
            ("", "ReplicationController") | ("apps", "DaemonSet") => Self::OtherWorkload,
            ("apps", "ControllerRevision") => Self::ControllerRevision,
            ("apps", "ReplicaSet") => Self::ReplicaSet,
            ("apps", "Deployment") => Self::Deployment,
            ("apps", "StatefulSet") => Self::StatefulSet,
            ("batch", "Job") => Self::Job,
            ("batch", "CronJob") => Self::CronJob,
            ("discovery.k8s.io", "EndpointSlice") => Self::EndpointSlice,
            ("networking.k8s.io", "Ingress") => Self::Ingress,
            ("networking.k8s.io", "NetworkPolicy") => Self::NetworkPolicy,
            ("rbac.authorization.k8s.io", "RoleBinding") => Self::RoleBinding,
            ("", "Event")
            | ("events.k8s.io" | "coordination.k8s.io" | "certificates.k8s.io" | "storage.k8s.io", _) => {
                Self::Transient
            }
            (group, _) if BUILT_IN_GROUPS.contains(&group) => Self::Passive,
            _ => Self::Custom,
        }
    }

    /// Returns the JSON pointer of the pod spec, if the kind runs pods.
    pub(super) fn pod_spec(self) -> Option<&'static str> {
        match self {
            Self::Pod => Some("/spec"),
            Self::ReplicaSet | Self::Job | Self::Deployment | Self::StatefulSet | Self::OtherWorkload => {
                Some("/spec/template/spec")
            }
            Self::CronJob => Some("/spec/jobTemplate/spec/template/spec"),
            _ => None,
        }
    }

    /// Returns the field of the spec that keeps the controller from acting until the status and dependents are back.
    pub(super) fn pause_field(self) -> Option<&'static str> {
        match self {
            Self::Job | Self::CronJob => Some("suspend"),
            Self::Deployment => Some("paused"),
            _ => None,
        }
    }

    /// Whether such an object, or its controller, may start pods.
    pub(super) fn starts_pods(self) -> bool {
        self.pod_spec().is_some() || self == Self::Custom
    }

    /// Whether such an object restricts pods.
    pub(super) fn is_policy(self) -> bool {
        matches!(self, Self::NetworkPolicy | Self::LimitRange | Self::ResourceQuota)
    }

    /// Whether a controller may create the missing dependents of such an object.
    pub(super) fn generates_dependents(self) -> bool {
        self.pod_spec().is_some() || matches!(self, Self::Custom | Self::Ingress)
    }
}
