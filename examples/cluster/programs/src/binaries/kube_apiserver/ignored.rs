//! Upstream kube-apiserver flags that are accepted but ignored, so that existing manifests work unchanged.

use crate::flags::stock_flags::IgnoredFlag;

/// The ignored flags, each with a reason. Every other flag in `upstream.txt` is supported.
pub(crate) const FLAGS: &[IgnoredFlag] = &[
    ("admission-control", "use --enable-admission-plugins"),
    ("aggregator-reject-forwarding-redirect", "redirects from aggregated API servers are never followed"),
    ("allow-metric-labels", METRICS),
    ("allow-metric-labels-manifest", METRICS),
    ("audit-log-version", "only one audit event version is supported"),
    ("audit-webhook-version", "only one audit event version is supported"),
    ("contention-profiling", PROFILING),
    ("coordinated-leadership-lease-duration", LEADERS),
    ("coordinated-leadership-renew-deadline", LEADERS),
    ("coordinated-leadership-retry-period", LEADERS),
    ("cors-allowed-origins", "CORS is not supported"),
    ("debug-socket-path", PROFILING),
    ("delete-collection-workers", "collections are deleted as fast as the store writes"),
    ("disable-http2-serving", "HTTP/1.1 and HTTP/2 are always both served"),
    ("disabled-metrics", METRICS),
    ("emulation-forward-compatible", VERSION),
    ("enable-garbage-collector", "garbage collection finalizers are always enabled"),
    ("enable-logs-handler", "host log files are not served"),
    ("etcd-count-metric-poll-period", "storage metrics are computed when they are scraped"),
    ("etcd-db-metric-poll-interval", "storage metrics are computed when they are scraped"),
    ("etcd-healthcheck-timeout", HEALTH),
    ("etcd-readycheck-timeout", HEALTH),
    ("etcd-servers-overrides", "all objects are in one store"),
    ("external-hostname", "no generated URL uses the hostname"),
    ("goaway-chance", "GOAWAY is not sent to rebalance connections"),
    ("kubelet-timeout", "the kubelet connection timeout is fixed at 30 seconds"),
    ("kubernetes-service-node-port", "the kubernetes Service is always of type ClusterIP"),
    ("lease-reuse-duration-seconds", "events from the same minute share a lease"),
    ("livez-grace-period", "/livez passes from startup"),
    ("max-connection-bytes-per-sec", "connections are not throttled"),
    ("permit-address-sharing", "SO_REUSEADDR is always set"),
    ("permit-port-sharing", "SO_REUSEPORT is not supported"),
    ("profiling", PROFILING),
    ("runtime-config-emulation-forward-compatible", VERSION),
    ("service-account-lookup", "a token's service account, pod and Secret are always looked up"),
    ("show-hidden-metrics-for-version", METRICS),
    ("shutdown-send-retry-after", "requests are served until shutdown"),
    ("shutdown-watch-termination-grace-period", "watches are closed at shutdown"),
    ("storage-backend", "the backend is always etcd v3"),
    ("storage-initialization-timeout", "the storage initialization timeout is fixed at 20 seconds"),
    ("storage-media-type", "objects are stored as JSON"),
    ("strict-transport-security-directives", "HSTS headers are not sent"),
    ("tls-sni-cert-key", "SNI certificates are not supported"),
    ("watch-cache", "the watch cache is always enabled"),
    ("watch-cache-sizes", "the watch cache has the same limit in bytes for every resource"),
];

const HEALTH: &str = "the etcd health check timeout is fixed";
const LEADERS: &str = "coordinated leader election is not supported";
const METRICS: &str = "the set of metrics is fixed";
const PROFILING: &str = "profiling endpoints are not served";
const VERSION: &str = "only the APIs of the emulated version are served";
