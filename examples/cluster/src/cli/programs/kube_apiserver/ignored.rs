//! Flags of upstream that have no effect here, so that its manifests work unchanged.

use crate::cli::stock_flags::Ignored;

/// Each with the reason. `upstream.txt` lists all flags of upstream's: what is not here has an effect.
pub(crate) const FLAGS: &[Ignored] = &[
    ("admission-control", "it is --enable-admission-plugins since long ago"),
    ("aggregator-reject-forwarding-redirect", "redirects of aggregated servers are never followed"),
    ("allow-metric-labels", METRICS),
    ("allow-metric-labels-manifest", METRICS),
    ("audit-log-version", "there is one version of events"),
    ("audit-webhook-version", "there is one version of events"),
    ("contention-profiling", PROFILING),
    ("coordinated-leadership-lease-duration", LEADERS),
    ("coordinated-leadership-renew-deadline", LEADERS),
    ("coordinated-leadership-retry-period", LEADERS),
    ("cors-allowed-origins", "pages of other sites are never let in"),
    ("debug-socket-path", PROFILING),
    ("delete-collection-workers", "collections are deleted as fast as the store writes"),
    ("disable-http2-serving", "clients choose between HTTP/1.1 and HTTP/2"),
    ("disabled-metrics", METRICS),
    ("egress-selector-config-file", "other servers are called directly"),
    ("emulated-version", VERSION),
    ("emulation-forward-compatible", VERSION),
    ("enable-garbage-collector", "finalizers are always kept for it"),
    ("enable-logs-handler", "no files of this machine are served"),
    ("etcd-count-metric-poll-period", "what is stored is counted when metrics are read"),
    ("etcd-db-metric-poll-interval", "what is stored is counted when metrics are read"),
    ("etcd-healthcheck-timeout", HEALTH),
    ("etcd-readycheck-timeout", HEALTH),
    ("etcd-servers-overrides", "all objects are in one store"),
    ("external-hostname", "no document names this server"),
    ("goaway-chance", "connections stay where they are"),
    ("kubelet-timeout", "agents of nodes have 30 seconds to take a connection"),
    ("kubernetes-service-node-port", "the Service kubernetes has a cluster address alone"),
    ("lease-reuse-duration-seconds", "events of one minute share a lease"),
    ("livez-grace-period", "it is alive from the beginning"),
    ("max-connection-bytes-per-sec", "streams are as fast as their readers"),
    ("peer-advertise-ip", PEERS),
    ("peer-advertise-port", PEERS),
    ("peer-ca-file", PEERS),
    ("permit-address-sharing", "it always is"),
    ("permit-port-sharing", "one server has the port"),
    ("profiling", PROFILING),
    ("runtime-config-emulation-forward-compatible", VERSION),
    ("service-account-lookup", "accounts, pods and Secrets of tokens are always looked up"),
    ("service-account-signing-endpoint", "tokens are signed with --service-account-signing-key-file"),
    ("show-hidden-metrics-for-version", METRICS),
    ("shutdown-send-retry-after", "requests are answered until the end"),
    ("shutdown-watch-termination-grace-period", "watches end with the server"),
    ("storage-backend", "--etcd-servers speak etcd v3"),
    ("storage-initialization-timeout", "the store has 20 seconds to answer"),
    ("storage-media-type", "objects are stored as JSON"),
    ("strict-transport-security-directives", "browsers get no orders"),
    ("tls-sni-cert-key", "there is one certificate for all names"),
    ("tracing-config-file", "no traces are sent"),
    ("watch-cache", "lists and watches always come from the cache"),
    ("watch-cache-sizes", "the cache has limits in bytes, for each kind the same"),
];

const HEALTH: &str = "health is asked for with a time of its own";
const LEADERS: &str = "leaders elect themselves by leases";
const METRICS: &str = "there is one set of metrics";
const PEERS: &str = "servers do not call each other";
const PROFILING: &str = "there is no profiler over HTTP";
const VERSION: &str = "there is one version";
