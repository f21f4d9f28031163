//! Upstream's name, alias, service account name and work queue names for each built-in controller.

/// The name of the SELinux warning controller.
pub(crate) const SELINUX_WARNING: &str = "selinux-warning-controller";
/// The controllers that `*` does not enable.
pub(crate) const DISABLED_BY_DEFAULT: [&str; 1] = [SELINUX_WARNING];

/// Upstream's service account and work queue names for one controller.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UpstreamControllerNames {
    /// The controller's service account in `kube-system`. Empty for the token controller, which uses the
    /// controller manager's own credentials.
    pub(crate) account: &'static str,
    /// The name of the controller's work queue in metrics; space-separated if there are several.
    pub(crate) queues: &'static str,
}

/// One row per controller: its name, its legacy alias for `--controllers`, its service account and its work
/// queue names.
const UPSTREAM_NAMES: &[(&str, &str, &str, &str)] = &[
    ("bootstrap-signer-controller", "bootstrapsigner", "bootstrap-signer", "bootstrap_signer_queue"),
    ("certificatesigningrequest-approving-controller", "csrapproving", CERTIFICATES, "certificate"),
    ("certificatesigningrequest-cleaner-controller", "csrcleaner", CERTIFICATES, "certificate"),
    ("certificatesigningrequest-signing-controller", "csrsigning", CERTIFICATES, "certificate"),
    ("clusterrole-aggregation-controller", "clusterrole-aggregation", SAME, "ClusterRoleAggregator"),
    ("cronjob-controller", "cronjob", SAME, "cronjob"),
    ("daemonset-controller", "daemonset", "daemon-set-controller", "daemonset"),
    ("deployment-controller", "deployment", SAME, "deployment"),
    ("device-taint-eviction-controller", "", SAME, "device-taint-eviction-controller"),
    ("disruption-controller", "disruption", SAME, "disruption"),
    ("endpoints-controller", "endpoint", "endpoint-controller", "endpoint"),
    ("endpointslice-controller", "endpointslice", SAME, "endpoint_slice"),
    (
        "endpointslice-mirroring-controller",
        "endpointslicemirroring",
        "endpointslicemirroring-controller",
        "endpoint_slice_mirroring",
    ),
    ("ephemeral-volume-controller", "ephemeral-volume", SAME, "ephemeral_volume"),
    ("garbage-collector-controller", "garbagecollector", "generic-garbage-collector", COLLECTOR),
    (
        "horizontal-pod-autoscaler-controller",
        "horizontalpodautoscaling",
        AUTOSCALER,
        "horizontalpodautoscaler",
    ),
    ("job-controller", "job", SAME, "job"),
    (
        "kube-apiserver-serving-clustertrustbundle-publisher-controller",
        "",
        "kube-apiserver-serving-clustertrustbundle-publisher",
        "ca_cert_publisher_cabundles",
    ),
    ("legacy-serviceaccount-token-cleaner-controller", LEGACY, LEGACY, "legacy_serviceaccount_token_cleaner"),
    ("namespace-controller", "namespace", SAME, "namespace"),
    ("node-ipam-controller", "nodeipam", NODES, "cidrallocator_node"),
    ("node-lifecycle-controller", "nodelifecycle", NODES, "node_lifecycle_controller"),
    ("persistentvolume-attach-detach-controller", "attachdetach", "attachdetach-controller", "pvcs"),
    ("persistentvolume-binder-controller", "persistentvolume-binder", BINDER, "claims volumes"),
    (
        "persistentvolume-expander-controller",
        "persistentvolume-expander",
        "expand-controller",
        "volume_expand",
    ),
    ("persistentvolume-protection-controller", "pv-protection", "pv-protection-controller", "pvprotection"),
    (
        "persistentvolumeclaim-protection-controller",
        "pvc-protection",
        "pvc-protection-controller",
        "pvcprotection",
    ),
    ("pod-garbage-collector-controller", "podgc", "pod-garbage-collector", "orphaned_pods_nodes"),
    ("podcertificaterequest-cleaner-controller", "", "podcertificaterequestcleaner", "podcertificaterequest"),
    ("replicaset-controller", "replicaset", SAME, "replicaset"),
    (
        "replicationcontroller-controller",
        "replicationcontroller",
        "replication-controller",
        "replicationmanager",
    ),
    ("resourceclaim-controller", "resource-claim-controller", "resource-claim-controller", "resource_claim"),
    ("resourcequota-controller", "resourcequota", SAME, "resourcequota_primary"),
    ("root-ca-certificate-publisher-controller", ROOT_CA, ROOT_CA, "root_ca_cert_publisher"),
    (SELINUX_WARNING, "", SAME, "selinux_warning"),
    ("service-cidr-controller", "", "service-cidrs-controller", "ipaddresses"),
    ("serviceaccount-controller", "serviceaccount", "service-account-controller", "serviceaccount"),
    ("serviceaccount-token-controller", "serviceaccount-token", "", "serviceaccount_tokens_service"),
    ("statefulset-controller", "statefulset", SAME, "statefulset"),
    ("storage-version-migrator-controller", "", SAME, "storage-version-migrator-controller"),
    ("taint-eviction-controller", "", NODES, "noexec_taint_pod"),
    ("token-cleaner-controller", "tokencleaner", "token-cleaner", "token_cleaner"),
    ("ttl-after-finished-controller", "ttl-after-finished", SAME, "ttl_jobs_to_delete"),
    ("ttl-controller", "ttl", SAME, "ttlcontroller"),
    ("validatingadmissionpolicy-status-controller", "", SAME, "validatingadmissionpolicy-status"),
    ("volumeattributesclass-protection-controller", "", SAME, "vacprotection"),
];

/// Marks a service account that has the same name as its controller.
const SAME: &str = "=";
const AUTOSCALER: &str = "horizontal-pod-autoscaler";
const BINDER: &str = "persistent-volume-binder";
const CERTIFICATES: &str = "certificate-controller";
const COLLECTOR: &str = "garbage_collector_attempt_to_delete";
const LEGACY: &str = "legacy-service-account-token-cleaner";
const NODES: &str = "node-controller";
const ROOT_CA: &str = "root-ca-cert-publisher";

/// Returns the names of all built-in controllers.
pub(crate) fn all() -> impl Iterator<Item = &'static str> {
    UPSTREAM_NAMES.iter().map(|(name, ..)| *name)
}

/// Looks up a controller's service account and work queue names.
pub(crate) fn names(controller: &str) -> UpstreamControllerNames {
    let Some((name, _, account, queues)) = UPSTREAM_NAMES.iter().find(|(name, ..)| *name == controller)
    else {
        return UpstreamControllerNames::default();
    };
    UpstreamControllerNames { account: if *account == SAME { name } else { account }, queues }
}

/// Resolves a legacy `--controllers` alias to the controller's canonical name.
pub(super) fn resolve_alias(alias: &str) -> Option<&'static str> {
    let found = UPSTREAM_NAMES.iter().find(|(_, legacy, ..)| *legacy == alias && !alias.is_empty());
    found.map(|(name, ..)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_controller_has_upstream_service_account_and_queue_names() {
        for name in all() {
            assert!(!names(name).queues.is_empty(), "{name}");
        }
        assert_eq!(names("deployment-controller").account, "deployment-controller");
        assert_eq!(resolve_alias("bootstrapsigner"), Some("bootstrap-signer-controller"));
        assert_eq!(resolve_alias(""), None);
    }
}
