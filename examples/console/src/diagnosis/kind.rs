//! The kinds that diagnoses read, and where the API server serves them.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kind {
    pub(crate) group: &'static str,
    pub(crate) version: &'static str,
    /// The plural in URLs, such as `pods`.
    pub(crate) resource: &'static str,
    /// The value of an object's `kind` field, such as `Pod`.
    pub(crate) name: &'static str,
}

impl Kind {
    /// Returns `None` for a kind that is not one of this module's constants.
    pub(crate) fn find(group: &str, name: &str) -> Option<Self> {
        ALL.iter().copied().find(|kind| kind.group == group && kind.name == name)
    }
}

const ALL: &[Kind] = &[
    AUTOSCALER,
    BUDGET,
    CLAIM,
    CONFIG_MAP,
    CRON_JOB,
    DAEMON_SET,
    DEPLOYMENT,
    ENDPOINT_SLICE,
    EVENT,
    GATEWAY,
    GRPC_ROUTE,
    HTTP_ROUTE,
    INGRESS,
    INGRESS_CLASS,
    JOB,
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    ROLE_BINDING,
    SECRET,
    SERVICE,
    SERVICE_ACCOUNT,
    STATEFUL_SET,
    STORAGE_CLASS,
    VOLUME,
];

const fn kind(group: &'static str, resource: &'static str, name: &'static str) -> Kind {
    Kind { group, version: "v1", resource, name }
}

pub(crate) const AUTOSCALER: Kind =
    Kind { version: "v2", ..kind("autoscaling", "horizontalpodautoscalers", "HorizontalPodAutoscaler") };
pub(crate) const BUDGET: Kind = kind("policy", "poddisruptionbudgets", "PodDisruptionBudget");
pub(crate) const CLAIM: Kind = kind("", "persistentvolumeclaims", "PersistentVolumeClaim");
pub(crate) const CONFIG_MAP: Kind = kind("", "configmaps", "ConfigMap");
pub(crate) const CRON_JOB: Kind = kind("batch", "cronjobs", "CronJob");
pub(crate) const DAEMON_SET: Kind = kind("apps", "daemonsets", "DaemonSet");
pub(crate) const DEPLOYMENT: Kind = kind("apps", "deployments", "Deployment");
pub(crate) const ENDPOINT_SLICE: Kind = kind("discovery.k8s.io", "endpointslices", "EndpointSlice");
pub(crate) const EVENT: Kind = kind("", "events", "Event");
pub(crate) const GATEWAY: Kind = kind("gateway.networking.k8s.io", "gateways", "Gateway");
pub(crate) const GRPC_ROUTE: Kind = kind(GATEWAY.group, "grpcroutes", "GRPCRoute");
pub(crate) const HTTP_ROUTE: Kind = kind(GATEWAY.group, "httproutes", "HTTPRoute");
pub(crate) const INGRESS: Kind = kind("networking.k8s.io", "ingresses", "Ingress");
pub(crate) const INGRESS_CLASS: Kind = kind("networking.k8s.io", "ingressclasses", "IngressClass");
pub(crate) const JOB: Kind = kind("batch", "jobs", "Job");
pub(crate) const NAMESPACE: Kind = kind("", "namespaces", "Namespace");
pub(crate) const NETWORK_POLICY: Kind = kind("networking.k8s.io", "networkpolicies", "NetworkPolicy");
pub(crate) const NODE: Kind = kind("", "nodes", "Node");
pub(crate) const POD: Kind = kind("", "pods", "Pod");
pub(crate) const REPLICA_SET: Kind = kind("apps", "replicasets", "ReplicaSet");
pub(crate) const REPLICATION_CONTROLLER: Kind = kind("", "replicationcontrollers", "ReplicationController");
pub(crate) const ROLE_BINDING: Kind = kind("rbac.authorization.k8s.io", "rolebindings", "RoleBinding");
pub(crate) const SECRET: Kind = kind("", "secrets", "Secret");
pub(crate) const SERVICE: Kind = kind("", "services", "Service");
pub(crate) const SERVICE_ACCOUNT: Kind = kind("", "serviceaccounts", "ServiceAccount");
pub(crate) const STATEFUL_SET: Kind = kind("apps", "statefulsets", "StatefulSet");
pub(crate) const STORAGE_CLASS: Kind = kind("storage.k8s.io", "storageclasses", "StorageClass");
pub(crate) const VOLUME: Kind = kind("", "persistentvolumes", "PersistentVolume");
