//! Upstream's name, alias, service account name and work queue names for each built-in controller.

/// The name of the SELinux warning controller.
pub(crate) const SELINUX_WARNING: &str = "selinux-warning-controller";
/// The controllers that `*` does not enable.
pub(crate) const DISABLED_BY_DEFAULT: [&str; 1] = [SELINUX_WARNING];

/// Upstream's names for one controller.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UpstreamControllerNames {
    name: &'static str,
    /// The legacy name that `--controllers` also accepts.
    alias: Option<&'static str>,
    /// The controller's service account in `kube-system`. `None` for the token controller, which uses the
    /// controller manager's own credentials.
    pub(crate) account: Option<&'static str>,
    /// The names of the controller's work queues in metrics.
    pub(crate) queues: &'static [&'static str],
}

/// Describes a controller that has no alias, and whose service account has the controller's name.
const fn controller(name: &'static str, queues: &'static [&'static str]) -> UpstreamControllerNames {
    UpstreamControllerNames { name, alias: None, account: Some(name), queues }
}

impl UpstreamControllerNames {
    const fn alias(self, alias: &'static str) -> Self {
        Self { alias: Some(alias), ..self }
    }

    const fn account(self, account: &'static str) -> Self {
        Self { account: Some(account), ..self }
    }

    const fn without_account(self) -> Self {
        Self { account: None, ..self }
    }
}

const UPSTREAM_NAMES: &[UpstreamControllerNames] = &[
    controller("bootstrap-signer-controller", &["bootstrap_signer_queue"])
        .alias("bootstrapsigner")
        .account("bootstrap-signer"),
    controller("certificatesigningrequest-approving-controller", &["certificate"])
        .alias("csrapproving")
        .account("certificate-controller"),
    controller("certificatesigningrequest-cleaner-controller", &["certificate"])
        .alias("csrcleaner")
        .account("certificate-controller"),
    controller("certificatesigningrequest-signing-controller", &["certificate"])
        .alias("csrsigning")
        .account("certificate-controller"),
    controller("clusterrole-aggregation-controller", &["ClusterRoleAggregator"])
        .alias("clusterrole-aggregation"),
    controller("cronjob-controller", &["cronjob"]).alias("cronjob"),
    controller("daemonset-controller", &["daemonset"]).alias("daemonset").account("daemon-set-controller"),
    controller("deployment-controller", &["deployment"]).alias("deployment"),
    controller("device-taint-eviction-controller", &["device-taint-eviction-controller"]),
    controller("disruption-controller", &["disruption"]).alias("disruption"),
    controller("endpoints-controller", &["endpoint"]).alias("endpoint").account("endpoint-controller"),
    controller("endpointslice-controller", &["endpoint_slice"]).alias("endpointslice"),
    controller("endpointslice-mirroring-controller", &["endpoint_slice_mirroring"])
        .alias("endpointslicemirroring")
        .account("endpointslicemirroring-controller"),
    controller("ephemeral-volume-controller", &["ephemeral_volume"]).alias("ephemeral-volume"),
    controller("garbage-collector-controller", &["garbage_collector_attempt_to_delete"])
        .alias("garbagecollector")
        .account("generic-garbage-collector"),
    controller("horizontal-pod-autoscaler-controller", &["horizontalpodautoscaler"])
        .alias("horizontalpodautoscaling")
        .account("horizontal-pod-autoscaler"),
    controller("job-controller", &["job"]).alias("job"),
    controller(
        "kube-apiserver-serving-clustertrustbundle-publisher-controller",
        &["ca_cert_publisher_cabundles"],
    )
    .account("kube-apiserver-serving-clustertrustbundle-publisher"),
    controller("legacy-serviceaccount-token-cleaner-controller", &["legacy_serviceaccount_token_cleaner"])
        .alias("legacy-service-account-token-cleaner")
        .account("legacy-service-account-token-cleaner"),
    controller("namespace-controller", &["namespace"]).alias("namespace"),
    controller("node-ipam-controller", &["cidrallocator_node"]).alias("nodeipam").account("node-controller"),
    controller("node-lifecycle-controller", &["node_lifecycle_controller"])
        .alias("nodelifecycle")
        .account("node-controller"),
    controller("persistentvolume-attach-detach-controller", &["pvcs"])
        .alias("attachdetach")
        .account("attachdetach-controller"),
    controller("persistentvolume-binder-controller", &["claims", "volumes"])
        .alias("persistentvolume-binder")
        .account("persistent-volume-binder"),
    controller("persistentvolume-expander-controller", &["volume_expand"])
        .alias("persistentvolume-expander")
        .account("expand-controller"),
    controller("persistentvolume-protection-controller", &["pvprotection"])
        .alias("pv-protection")
        .account("pv-protection-controller"),
    controller("persistentvolumeclaim-protection-controller", &["pvcprotection"])
        .alias("pvc-protection")
        .account("pvc-protection-controller"),
    controller("pod-garbage-collector-controller", &["orphaned_pods_nodes"])
        .alias("podgc")
        .account("pod-garbage-collector"),
    controller("podcertificaterequest-cleaner-controller", &["podcertificaterequest"])
        .account("podcertificaterequestcleaner"),
    controller("replicaset-controller", &["replicaset"]).alias("replicaset"),
    controller("replicationcontroller-controller", &["replicationmanager"])
        .alias("replicationcontroller")
        .account("replication-controller"),
    controller("resourceclaim-controller", &["resource_claim"])
        .alias("resource-claim-controller")
        .account("resource-claim-controller"),
    controller("resourcequota-controller", &["resourcequota_primary"]).alias("resourcequota"),
    controller("root-ca-certificate-publisher-controller", &["root_ca_cert_publisher"])
        .alias("root-ca-cert-publisher")
        .account("root-ca-cert-publisher"),
    controller(SELINUX_WARNING, &["selinux_warning"]),
    controller("service-cidr-controller", &["ipaddresses"]).account("service-cidrs-controller"),
    controller("serviceaccount-controller", &["serviceaccount"])
        .alias("serviceaccount")
        .account("service-account-controller"),
    controller("serviceaccount-token-controller", &["serviceaccount_tokens_service"])
        .alias("serviceaccount-token")
        .without_account(),
    controller("statefulset-controller", &["statefulset"]).alias("statefulset"),
    controller("storage-version-migrator-controller", &["storage-version-migrator-controller"]),
    controller("taint-eviction-controller", &["noexec_taint_pod"]).account("node-controller"),
    controller("token-cleaner-controller", &["token_cleaner"]).alias("tokencleaner").account("token-cleaner"),
    controller("ttl-after-finished-controller", &["ttl_jobs_to_delete"]).alias("ttl-after-finished"),
    controller("ttl-controller", &["ttlcontroller"]).alias("ttl"),
    controller("validatingadmissionpolicy-status-controller", &["validatingadmissionpolicy-status"]),
    controller("volumeattributesclass-protection-controller", &["vacprotection"]),
];

/// Returns the names of all built-in controllers.
pub(crate) fn all() -> impl Iterator<Item = &'static str> {
    UPSTREAM_NAMES.iter().map(|names| names.name)
}

/// Looks up a controller's service account and work queue names.
pub(crate) fn names(controller: &str) -> UpstreamControllerNames {
    UPSTREAM_NAMES.iter().find(|names| names.name == controller).copied().unwrap_or_default()
}

/// Resolves a legacy `--controllers` alias to the controller's canonical name.
pub(super) fn resolve_alias(alias: &str) -> Option<&'static str> {
    UPSTREAM_NAMES.iter().find(|names| names.alias == Some(alias)).map(|names| names.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_controller_has_upstream_service_account_and_queue_names() {
        for name in all() {
            assert!(!names(name).queues.is_empty(), "{name}");
        }
        assert_eq!(names("deployment-controller").account, Some("deployment-controller"));
        assert_eq!(resolve_alias("bootstrapsigner"), Some("bootstrap-signer-controller"));
        assert_eq!(resolve_alias(""), None);
    }
}
