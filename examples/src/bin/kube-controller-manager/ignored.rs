//! Flags of upstream that have no effect here, so that its manifests work unchanged.

use examples::stock_flags::Ignored;

/// Each with the reason.
pub(crate) const FLAGS: &[Ignored] = &[
    ("authorization-always-allow-paths", "these are /healthz, /livez and /readyz"),
    ("cloud-provider", CLOUDS),
    ("cluster-name", "nothing is named after the cluster"),
    ("configure-cloud-routes", CLOUDS),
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
    ("requestheader-uid-headers", PROXY),
    ("contention-profiling", "there is no profiler over HTTP"),
    ("allow-metric-labels", METRICS),
    ("allow-metric-labels-manifest", METRICS),
    ("disabled-metrics", METRICS),
    ("show-hidden-metrics-for-version", METRICS),
    ("pv-recycler-increment-timeout-nfs", RECYCLERS),
    ("pv-recycler-minimum-timeout-hostpath", RECYCLERS),
    ("pv-recycler-minimum-timeout-nfs", RECYCLERS),
    ("pv-recycler-timeout-increment-hostpath", RECYCLERS),
    ("controller-start-interval", "each controller starts when it knows its kinds"),
    ("emulated-version", "there is one version"),
    ("feature-gates", "controllers act on the fields that the API server keeps"),
];

const CLOUDS: &str = "clouds are the matter of cloud-controller-manager";
const METRICS: &str = "there is one set of metrics";
const RECYCLERS: &str = "a recycler has all the time that it needs";
const PROXY: &str = "nobody is believed to speak for others";
const REQUESTS: &str = "the server limits requests";
const CHANGES: &str = "controllers act when something changes";
const WORKERS: &str = "each controller has a fixed number of workers";
