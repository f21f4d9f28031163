//! Flags that upstream's scheduler and controller manager share and that have no effect here.

use crate::cli::stock_flags::Ignored;

/// Each with the reason.
pub const IGNORED: &[Ignored] = &[
    ("allow-metric-labels", METRICS),
    ("allow-metric-labels-manifest", METRICS),
    ("authentication-skip-lookup", AUTH),
    ("authentication-token-webhook-cache-ttl", AUTH),
    ("authentication-tolerate-lookup-failure", AUTH),
    ("authorization-always-allow-paths", AUTH),
    ("authorization-webhook-cache-authorized-ttl", AUTH),
    ("authorization-webhook-cache-unauthorized-ttl", AUTH),
    ("cert-dir", "a certificate that is made for a run is kept in memory"),
    ("contention-profiling", PROFILING),
    ("disable-http2-serving", SERVING),
    ("disabled-metrics", METRICS),
    ("emulated-version", VERSION),
    ("emulation-forward-compatible", VERSION),
    ("http2-max-streams-per-connection", SERVING),
    ("kube-api-content-type", "the client speaks JSON"),
    ("min-compatibility-version", VERSION),
    ("permit-address-sharing", SERVING),
    ("permit-port-sharing", SERVING),
    ("profiling", PROFILING),
    ("requestheader-allowed-names", PROXY),
    ("requestheader-client-ca-file", PROXY),
    ("requestheader-extra-headers-prefix", PROXY),
    ("requestheader-group-headers", PROXY),
    ("requestheader-uid-headers", PROXY),
    ("requestheader-username-headers", PROXY),
    ("show-hidden-metrics-for-version", METRICS),
    ("tls-sni-cert-key", "there is one certificate for all names"),
];

const AUTH: &str = "every caller is looked up, but for /healthz, /livez and /readyz";
const METRICS: &str = "there is one set of metrics";
const PROFILING: &str = "there is no profiler over HTTP";
const PROXY: &str = "nobody is believed to speak for others";
const SERVING: &str = "one process has the port, and clients choose between HTTP/1.1 and HTTP/2";
const VERSION: &str = "there is one version";
