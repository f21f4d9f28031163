//! Flags of upstream that have no effect here, so that its manifests work unchanged.

use examples::stock_flags::Ignored;

/// Each with the reason.
pub(crate) const FLAGS: &[Ignored] = &[
    ("authorization-always-allow-paths", "these are /healthz, /livez and /readyz"),
    ("cloud-provider", "clouds are the matter of cloud-controller-manager"),
    ("cluster-name", "nothing is named after the cluster"),
    ("configure-cloud-routes", "clouds are the matter of cloud-controller-manager"),
    ("kube-api-burst", REQUESTS),
    ("kube-api-qps", REQUESTS),
    ("profiling", "there is no profiler over HTTP"),
    ("requestheader-allowed-names", PROXY),
    ("requestheader-client-ca-file", PROXY),
    ("requestheader-extra-headers-prefix", PROXY),
    ("requestheader-group-headers", PROXY),
    ("requestheader-username-headers", PROXY),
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
    ("flex-volume-plugin-dir", "volumes come from CSI drivers"),
    ("kube-api-content-type", "requests are JSON"),
    ("leader-elect-resource-lock", "the lock is a lease"),
];

const PROXY: &str = "nobody is believed to speak for others";
const REQUESTS: &str = "the server limits requests";
const CHANGES: &str = "controllers act when something changes";
const WORKERS: &str = "each controller has a fixed number of workers";
