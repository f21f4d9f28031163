//! Upstream kube-controller-manager flags that are accepted but ignored, so that existing manifests work unchanged.

use crate::flags::serving_flags::IGNORED;
use crate::flags::stock_flags::IgnoredFlag;

/// Returns all ignored flags, each with a reason.
pub(crate) fn flags() -> Vec<IgnoredFlag> {
    [IGNORED, CONTROLLER_FLAGS].concat()
}

const CONTROLLER_FLAGS: &[IgnoredFlag] = &[
    ("cloud-provider", CLOUDS),
    ("cluster-name", "the cluster name is not used"),
    ("configure-cloud-routes", CLOUDS),
    ("kube-api-burst", RATE_LIMITS),
    ("kube-api-qps", RATE_LIMITS),
    ("service-account-private-key-file", "the API server signs tokens"),
    ("concurrent-cron-job-syncs", WORKERS),
    ("concurrent-daemonset-syncs", WORKERS),
    ("concurrent-deployment-syncs", WORKERS),
    ("concurrent-disruption-syncs", WORKERS),
    ("concurrent-endpoint-syncs", WORKERS),
    ("concurrent-ephemeralvolume-syncs", WORKERS),
    ("concurrent-gc-syncs", WORKERS),
    ("concurrent-horizontal-pod-autoscaler-syncs", WORKERS),
    ("concurrent-job-syncs", WORKERS),
    ("concurrent-namespace-syncs", WORKERS),
    ("concurrent-rc-syncs", WORKERS),
    ("concurrent-replicaset-syncs", WORKERS),
    ("concurrent-resource-quota-syncs", WORKERS),
    ("concurrent-resourceclaim-syncs", WORKERS),
    ("concurrent-service-syncs", WORKERS),
    ("concurrent-service-endpoint-syncs", WORKERS),
    ("concurrent-serviceaccount-token-syncs", WORKERS),
    ("concurrent-statefulset-syncs", WORKERS),
    ("concurrent-ttl-after-finished-syncs", WORKERS),
    ("concurrent-validating-admission-policy-status-syncs", WORKERS),
    ("attach-detach-reconcile-sync-period", NO_RESYNC),
    ("min-resync-period", NO_RESYNC),
    ("namespace-sync-period", NO_RESYNC),
    ("pvclaimbinder-sync-period", NO_RESYNC),
    ("enable-dynamic-provisioning", PROVISIONERS),
    ("enable-hostpath-provisioner", PROVISIONERS),
    ("flex-volume-plugin-dir", "volumes come from CSI drivers"),
    ("leader-elect-resource-lock", "the lock is always a Lease"),
    ("resource-quota-sync-period", NO_RESYNC),
    ("disable-attach-detach-reconcile-sync", NO_RESYNC),
    ("endpoint-updates-batch-period", NO_RESYNC),
    ("endpointslice-updates-batch-period", NO_RESYNC),
    ("mirroring-endpointslice-updates-batch-period", NO_RESYNC),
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
];

const CLOUDS: &str = "cloud providers are handled by cloud-controller-manager";
const PROVISIONERS: &str = "volumes are created by external provisioners";
const RECYCLERS: &str = "a recycler pod has no deadline unless its template sets one";
const RATE_LIMITS: &str = "rate limiting is left to the API server";
const NO_RESYNC: &str = "controllers sync on changes, not periodically";
const WORKERS: &str = "each controller has a fixed number of workers";
