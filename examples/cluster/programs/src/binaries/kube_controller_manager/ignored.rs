//! Flags of upstream that have no effect here, so that its manifests work unchanged.

use crate::serving_flags::IGNORED;
use crate::stock_flags::Ignored;

/// All of them, each with the reason.
pub(crate) fn flags() -> Vec<Ignored> {
    [IGNORED, OWN].concat()
}

const OWN: &[Ignored] = &[
    ("cloud-provider", CLOUDS),
    ("cluster-name", "the cluster name is not used"),
    ("configure-cloud-routes", CLOUDS),
    ("kube-api-burst", REQUESTS),
    ("kube-api-qps", REQUESTS),
    ("service-account-private-key-file", "the API server signs tokens"),
    ("concurrent-cron-job-syncs", WORKERS),
    ("concurrent-daemonset-syncs", WORKERS),
    ("concurrent-deployment-syncs", WORKERS),
    ("concurrent-endpoint-syncs", WORKERS),
    ("concurrent-ephemeralvolume-syncs", WORKERS),
    ("concurrent-gc-syncs", WORKERS),
    ("concurrent-horizontal-pod-autoscaler-syncs", WORKERS),
    ("concurrent-job-syncs", WORKERS),
    ("concurrent-namespace-syncs", WORKERS),
    ("concurrent-rc-syncs", WORKERS),
    ("concurrent-replicaset-syncs", WORKERS),
    ("concurrent-resource-quota-syncs", WORKERS),
    ("concurrent-service-syncs", WORKERS),
    ("concurrent-service-endpoint-syncs", WORKERS),
    ("concurrent-serviceaccount-token-syncs", WORKERS),
    ("concurrent-statefulset-syncs", WORKERS),
    ("concurrent-ttl-after-finished-syncs", WORKERS),
    ("concurrent-validating-admission-policy-status-syncs", WORKERS),
    ("attach-detach-reconcile-sync-period", CHANGES),
    ("min-resync-period", CHANGES),
    ("namespace-sync-period", CHANGES),
    ("pvclaimbinder-sync-period", CHANGES),
    ("enable-dynamic-provisioning", PROVISIONERS),
    ("enable-hostpath-provisioner", PROVISIONERS),
    ("flex-volume-plugin-dir", "volumes come from CSI drivers"),
    ("leader-elect-resource-lock", "the lock is always a Lease"),
    ("resource-quota-sync-period", CHANGES),
    ("disable-attach-detach-reconcile-sync", CHANGES),
    ("endpoint-updates-batch-period", CHANGES),
    ("endpointslice-updates-batch-period", CHANGES),
    ("mirroring-endpointslice-updates-batch-period", CHANGES),
    ("mirroring-concurrent-service-endpoint-syncs", WORKERS),
    ("cloud-config", CLOUDS),
    ("external-cloud-volume-plugin", CLOUDS),
    ("route-reconciliation-period", CLOUDS),
    ("enable-leader-migration", CLOUDS),
    ("leader-migration-config", CLOUDS),
    ("cidr-allocator-type", CLOUDS),
    ("pv-recycler-increment-timeout-nfs", RECYCLERS),
    ("pv-recycler-minimum-timeout-hostpath", RECYCLERS),
    ("pv-recycler-minimum-timeout-nfs", RECYCLERS),
    ("pv-recycler-timeout-increment-hostpath", RECYCLERS),
    ("controller-start-interval", "each controller starts when its caches have synced"),
    ("feature-gates", "controllers act on the fields that the API server keeps"),
];

const CLOUDS: &str = "cloud providers are handled by cloud-controller-manager";
const PROVISIONERS: &str = "volumes are created by external provisioners";
const RECYCLERS: &str = "a recycler pod has no deadline unless its template sets one";
const REQUESTS: &str = "rate limiting is left to the API server";
const CHANGES: &str = "controllers sync on changes, not periodically";
const WORKERS: &str = "each controller has a fixed number of workers";
