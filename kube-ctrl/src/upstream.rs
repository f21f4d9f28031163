//! What upstream calls the parts of each controller.

/// One controller's other names.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Names {
    /// The service account in `kube-system` that it acts as; empty where it acts as the manager itself, who makes the accounts' tokens.
    pub(crate) account: &'static str,
    /// What metrics call its queue; a word for each if it has several.
    pub(crate) queues: &'static str,
}

/// Name, what the flag `--controllers` also takes for it from earlier releases, account and queues.
const TABLE: &[(&str, &str, &str, &str)] = &[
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

/// The account has the controller's name.
const SAME: &str = "=";
const AUTOSCALER: &str = "horizontal-pod-autoscaler";
const BINDER: &str = "persistent-volume-binder";
const CERTIFICATES: &str = "certificate-controller";
const COLLECTOR: &str = "garbage_collector_attempt_to_delete";
const LEGACY: &str = "legacy-service-account-token-cleaner";
const NODES: &str = "node-controller";
const ROOT_CA: &str = "root-ca-cert-publisher";

/// The other names of a controller.
pub(crate) fn names(controller: &str) -> Names {
    let Some((name, _, account, queues)) = TABLE.iter().find(|(name, ..)| *name == controller) else {
        return Names::default();
    };
    Names { account: if *account == SAME { name } else { account }, queues }
}

/// The controller that had this name in earlier releases.
pub(crate) fn renamed(alias: &str) -> Option<&'static str> {
    let found = TABLE.iter().find(|(_, known, ..)| *known == alias && !alias.is_empty());
    found.map(|(name, ..)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_controller_has_its_names() {
        for row in crate::controllers::ROWS {
            assert!(!names(row.name).queues.is_empty(), "{}", row.name);
        }
        assert_eq!(names("deployment-controller").account, "deployment-controller");
        assert_eq!(renamed("bootstrapsigner"), Some("bootstrap-signer-controller"));
        assert_eq!(renamed(""), None);
    }
}
