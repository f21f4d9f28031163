//! The flag table: the flags of etcd 3.4 to 3.6, plus three of our own.
//!
//! A flag either changes a setting, is ignored with a warning that explains why, or is rejected because
//! accepting it would mislead.

use super::definition::{FlagDefinition, ignored, rejected, sets};
use super::setters::{
    add_metrics_urls, bcrypt_cost, check_logger, cluster_state, compaction_mode, engine, is_extensive, level,
    log_format, outputs, path, set, set_debug, string_list, text,
};
use super::tls_table;
use super::tokens::parse_auth_token;
use super::value::{FlagValueKind, duration_flag, list, number, parse_bool, urls};

const NO_WAL: &str = "There is no separate WAL: all data is in --data-dir.";
const NO_BOLT: &str = "There is no bbolt file.";
const NO_DISCOVERY: &str = "Discovery is not supported: list the members with --initial-cluster.";
const NO_V2: &str = "The v2 API is not served.";
const NO_TRACING: &str = "Distributed tracing is not supported.";
const NO_CORRUPTION_CHECK: &str = "Data read from disk is verified by checksums; members are not compared.";
const CHECKPOINTS_PERSISTED: &str = "Lease checkpoints are always persisted.";
const COMPACTION_YIELDS: &str = "Compaction always yields to other work.";
const NO_ROTATION: &str = "Log rotation is not supported.";

/// All flags except the TLS flags that have client and peer variants.
const FLAGS: &[FlagDefinition] = &[
    sets("name", FlagValueKind::Text, "This member's name [default].", set!(name = text)),
    sets("data-dir", FlagValueKind::Text, "Path to the data directory [NAME.etcd].", set!(data_dir = path)),
    sets(
        "engine",
        FlagValueKind::Text,
        "The storage engine: embedded, rocksdb or memory [embedded].",
        set!(engine = engine),
    ),
    ignored("wal-dir", FlagValueKind::Text, "", NO_WAL),
    sets(
        "snapshot-count",
        FlagValueKind::Number,
        "Raft log entries kept for slow followers; a follower further behind gets a snapshot [5000].",
        set!(snapshot_count = number),
    ),
    sets(
        "heartbeat-interval",
        FlagValueKind::Number,
        "The heartbeat interval in milliseconds [100].",
        set!(heartbeat_interval = number),
    ),
    sets(
        "election-timeout",
        FlagValueKind::Number,
        "The election timeout in milliseconds [1000].",
        set!(election_timeout = number),
    ),
    ignored(
        "initial-election-tick-advance",
        FlagValueKind::Bool,
        "true",
        "The initial election timing is not configurable.",
    ),
    sets(
        "listen-client-urls",
        FlagValueKind::Text,
        "URLs to listen on for client traffic, with IP addresses [http://localhost:2379].",
        set!(listen_client_urls = urls),
    ),
    sets(
        "advertise-client-urls",
        FlagValueKind::Text,
        "Client URLs to advertise [--listen-client-urls].",
        set!(advertise_client_urls = urls),
    ),
    sets(
        "listen-peer-urls",
        FlagValueKind::Text,
        "URLs to listen on for peer traffic; enables clustering [http://localhost:2380 in a cluster].",
        set!(listen_peer_urls = urls),
    ),
    sets(
        "listen-metrics-urls",
        FlagValueKind::Text,
        "URLs that serve only /metrics, /health, /livez, /readyz and /version; all other URLs serve them too.",
        add_metrics_urls,
    ),
    sets("listen-client-http-urls", FlagValueKind::Text, "Same as --listen-metrics-urls.", add_metrics_urls),
    sets(
        "initial-advertise-peer-urls",
        FlagValueKind::Text,
        "Peer URLs to advertise [http://localhost:2380].",
        set!(initial_advertise_peer_urls = urls),
    ),
    sets(
        "initial-cluster",
        FlagValueKind::Text,
        "The initial members of a new cluster, or the members of the one to join, as NAME=URL,… [this member].",
        set!(initial_cluster = string_list),
    ),
    sets(
        "initial-cluster-state",
        FlagValueKind::Text,
        "Whether a member without data bootstraps a cluster (new) or joins one that has added it (existing) [new].",
        set!(initial_cluster_state = cluster_state),
    ),
    sets(
        "initial-cluster-token",
        FlagValueKind::Text,
        "Distinguishes clusters with the same initial members [etcd-cluster].",
        set!(initial_cluster_token = text),
    ),
    sets(
        "force-new-cluster",
        FlagValueKind::Bool,
        "Remove all other members before starting, after a quorum is lost for good.",
        set!(force_new_cluster = parse_bool),
    ),
    sets(
        "max-request-bytes",
        FlagValueKind::Number,
        "The maximum request size in bytes [1572864].",
        set!(max_request_bytes = number),
    ),
    sets(
        "max-txn-ops",
        FlagValueKind::Number,
        "The maximum number of operations in a transaction [128].",
        set!(max_txn_ops = number),
    ),
    sets(
        "quota-backend-bytes",
        FlagValueKind::Number,
        "The storage quota, above which writes are rejected; 0 for 2 GiB, negative for no limit [0].",
        set!(quota_backend_bytes = number),
    ),
    sets(
        "quota-reserve-bytes",
        FlagValueKind::Number,
        "Room beyond the quota for overwrites that grow little; with it a NOSPACE alarm blocks no writes [0].",
        set!(quota_reserve_bytes = number),
    ),
    sets(
        "quota-reserve-prefixes",
        FlagValueKind::Text,
        "Key prefixes below which any put may use that reserve.",
        set!(quota_reserve_prefixes = string_list),
    ),
    sets(
        "auto-compaction-mode",
        FlagValueKind::Text,
        "The auto compaction mode: periodic or revision [periodic].",
        set!(auto_compaction_mode = compaction_mode),
    ),
    sets(
        "auto-compaction-retention",
        FlagValueKind::Text,
        "The history to retain: hours, a duration such as 5m, or a number of revisions; 0 keeps all [0].",
        set!(auto_compaction_retention = text),
    ),
    sets(
        "bcrypt-cost",
        FlagValueKind::Number,
        "The bcrypt cost for hashing passwords [10].",
        set!(bcrypt_cost = bcrypt_cost),
    ),
    sets(
        "auth-token-ttl",
        FlagValueKind::Number,
        "The lifetime of an auth token after its last use, in seconds [300].",
        set!(auth_token_ttl = number),
    ),
    sets(
        "auth-token",
        FlagValueKind::Text,
        "The auth token type: simple, or jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m [simple].",
        set!(json_web_tokens = parse_auth_token),
    ),
    sets(
        "experimental-watch-progress-notify-interval",
        FlagValueKind::Duration,
        "The interval between watch progress notifications [10m].",
        set!(watch_progress_notify_interval = duration_flag),
    ),
    sets(
        "experimental-warning-apply-duration",
        FlagValueKind::Duration,
        "Writes that take longer are counted as slow [100ms].",
        set!(warning_apply_duration = duration_flag),
    ),
    sets(
        "grpc-keepalive-interval",
        FlagValueKind::Duration,
        "Idle time before a keepalive ping; 0 disables pings [2h].",
        set!(grpc_keepalive_interval = duration_flag),
    ),
    sets(
        "grpc-keepalive-timeout",
        FlagValueKind::Duration,
        "The timeout of a keepalive ping [20s].",
        set!(grpc_keepalive_timeout = duration_flag),
    ),
    ignored(
        "grpc-keepalive-min-time",
        FlagValueKind::Duration,
        "5s",
        "Keepalive pings from clients are not limited.",
    ),
    sets(
        "socket-reuse-port",
        FlagValueKind::Bool,
        "Set SO_REUSEPORT, so that other processes can listen on the same ports.",
        set!(socket_reuse_port = parse_bool),
    ),
    ignored("socket-reuse-address", FlagValueKind::Bool, "true", "SO_REUSEADDR is always set."),
    sets("tls-min-version", FlagValueKind::Text, "TLS1.2 or TLS1.3 [TLS1.2].", |settings, text| {
        Ok(settings.tls.set_min_version(text)?)
    }),
    sets(
        "tls-max-version",
        FlagValueKind::Text,
        "The maximum TLS version: TLS1.2 or TLS1.3 [TLS1.3].",
        |settings, text| Ok(settings.tls.set_max_version(text)?),
    ),
    sets(
        "cipher-suites",
        FlagValueKind::Text,
        "Cipher suites of TLS 1.2, by Go's names [all].",
        |settings, text| Ok(settings.tls.set_suites(&list(text))?),
    ),
    sets(
        "metrics",
        FlagValueKind::Text,
        "The level of detail of /metrics: basic, or extensive to add request latencies [basic].",
        set!(extensive_metrics = is_extensive),
    ),
    sets(
        "log-level",
        FlagValueKind::Text,
        "debug, info, warn, error, panic or fatal [RUST_LOG, or info].",
        set!(log_level = level),
    ),
    sets("debug", FlagValueKind::Bool, "Same as --log-level debug.", set_debug),
    sets(
        "log-outputs",
        FlagValueKind::Text,
        "The log output: stderr, stdout or a file [stderr].",
        set!(log_outputs = outputs),
    ),
    sets("logger", FlagValueKind::Text, "zap or capnslog; both use the same log format.", check_logger),
    ignored("log-package-levels", FlagValueKind::Text, "", "Use RUST_LOG for per-module levels."),
    rejected("enable-log-rotation", FlagValueKind::Bool, "false", NO_ROTATION),
    ignored("log-rotation-config-json", FlagValueKind::Text, "", NO_ROTATION),
    sets("log-format", FlagValueKind::Text, "json or console [console].", set!(log_format = log_format)),
    ignored("max-snapshots", FlagValueKind::Number, "5", "Old snapshots are not kept."),
    ignored("max-wals", FlagValueKind::Number, "5", NO_WAL),
    ignored("snapshot-catchup-entries", FlagValueKind::Number, "5000", "Use --snapshot-count."),
    ignored("experimental-snapshot-catchup-entries", FlagValueKind::Number, "5000", "Use --snapshot-count."),
    ignored("backend-bbolt-freelist-type", FlagValueKind::Text, "map", NO_BOLT),
    ignored("experimental-backend-bbolt-freelist-type", FlagValueKind::Text, "array", NO_BOLT),
    ignored("backend-batch-interval", FlagValueKind::Duration, "", "Pending writes are always batched."),
    ignored("backend-batch-limit", FlagValueKind::Number, "0", "Pending writes are always batched."),
    ignored(
        "max-concurrent-streams",
        FlagValueKind::Number,
        "4294967295",
        "The limit is 65536 concurrent streams per connection.",
    ),
    sets(
        "enable-grpc-gateway",
        FlagValueKind::Bool,
        "Enable the gRPC gateway, which serves the API as JSON under /v3/.",
        set!(json_gateway = parse_bool),
    ),
    ignored(
        "raft-read-timeout",
        FlagValueKind::Duration,
        "5s",
        "Unresponsive peers are detected by heartbeats.",
    ),
    ignored(
        "raft-write-timeout",
        FlagValueKind::Duration,
        "5s",
        "Unresponsive peers are detected by heartbeats.",
    ),
    rejected("discovery", FlagValueKind::Text, "", NO_DISCOVERY),
    rejected("discovery-srv", FlagValueKind::Text, "", NO_DISCOVERY),
    rejected("discovery-endpoints", FlagValueKind::Text, "", NO_DISCOVERY),
    rejected("discovery-token", FlagValueKind::Text, "", NO_DISCOVERY),
    ignored("discovery-fallback", FlagValueKind::Text, "proxy", NO_DISCOVERY),
    ignored("discovery-proxy", FlagValueKind::Text, "", NO_DISCOVERY),
    ignored("discovery-srv-name", FlagValueKind::Text, "", NO_DISCOVERY),
    ignored(
        "strict-reconfig-check",
        FlagValueKind::Bool,
        "true",
        "Reconfigurations that would lose quorum are always rejected.",
    ),
    ignored("pre-vote", FlagValueKind::Bool, "true", "Pre-vote is always enabled."),
    rejected("enable-v2", FlagValueKind::Bool, "false", NO_V2),
    rejected("experimental-enable-v2v3", FlagValueKind::Text, "", NO_V2),
    ignored("v2-deprecation", FlagValueKind::Text, "not-yet", NO_V2),
    rejected("proxy", FlagValueKind::Text, "off", "Proxy mode is not supported."),
    ignored("proxy-failure-wait", FlagValueKind::Number, "5000", "Proxy mode is not supported."),
    ignored("proxy-refresh-interval", FlagValueKind::Number, "30000", "Proxy mode is not supported."),
    ignored("proxy-dial-timeout", FlagValueKind::Number, "1000", "Proxy mode is not supported."),
    ignored("proxy-write-timeout", FlagValueKind::Number, "5000", "Proxy mode is not supported."),
    ignored("proxy-read-timeout", FlagValueKind::Number, "0", "Proxy mode is not supported."),
    ignored("cors", FlagValueKind::Text, "*", "CORS is not supported."),
    rejected("host-whitelist", FlagValueKind::Text, "*", "The Host header is not checked."),
    sets(
        "self-signed-cert-validity",
        FlagValueKind::Number,
        "The validity of self-signed certificates, in years [1].",
        set!(self_signed_cert_years = number),
    ),
    ignored("enable-pprof", FlagValueKind::Bool, "false", "There is no /debug/pprof."),
    ignored("feature-gates", FlagValueKind::Text, "", NO_CORRUPTION_CHECK),
    ignored("experimental-initial-corrupt-check", FlagValueKind::Bool, "false", NO_CORRUPTION_CHECK),
    ignored("experimental-corrupt-check-time", FlagValueKind::Duration, "0s", NO_CORRUPTION_CHECK),
    ignored("experimental-compact-hash-check-enabled", FlagValueKind::Bool, "false", NO_CORRUPTION_CHECK),
    ignored("experimental-compact-hash-check-time", FlagValueKind::Duration, "1m", NO_CORRUPTION_CHECK),
    sets(
        "experimental-enable-lease-checkpoint",
        FlagValueKind::Bool,
        "Checkpoint the remaining TTL of long leases every 5 minutes, for members that restart or join. Set it on all members.",
        set!(lease_checkpoints = parse_bool),
    ),
    ignored(
        "experimental-enable-lease-checkpoint-persist",
        FlagValueKind::Bool,
        "false",
        CHECKPOINTS_PERSISTED,
    ),
    ignored("experimental-compaction-batch-limit", FlagValueKind::Number, "1000", COMPACTION_YIELDS),
    ignored("experimental-compaction-sleep-interval", FlagValueKind::Duration, "10ms", COMPACTION_YIELDS),
    ignored(
        "experimental-peer-skip-client-san-verification",
        FlagValueKind::Bool,
        "false",
        "Names in peer certificates are checked only by --peer-cert-allowed-*.",
    ),
    ignored(
        "experimental-downgrade-check-time",
        FlagValueKind::Duration,
        "5s",
        "Downgrades are not supported.",
    ),
    ignored("experimental-memory-mlock", FlagValueKind::Bool, "false", "Memory is not locked."),
    ignored(
        "experimental-warning-unary-request-duration",
        FlagValueKind::Duration,
        "300ms",
        "Request latencies are reported as metrics.",
    ),
    ignored("experimental-max-learners", FlagValueKind::Number, "1", "The limit is one learner at a time."),
    ignored(
        "experimental-txn-mode-write-with-shared-buffer",
        FlagValueKind::Bool,
        "true",
        "Transactions have no buffer.",
    ),
    ignored(
        "experimental-bootstrap-defrag-threshold-megabytes",
        FlagValueKind::Number,
        "0",
        "Defragmentation is automatic.",
    ),
    ignored(
        "experimental-stop-grpc-service-on-defrag",
        FlagValueKind::Bool,
        "false",
        "Defragmentation does not block requests.",
    ),
    ignored("experimental-enable-distributed-tracing", FlagValueKind::Bool, "false", NO_TRACING),
    ignored("experimental-distributed-tracing-address", FlagValueKind::Text, "localhost:4317", NO_TRACING),
    ignored("experimental-distributed-tracing-service-name", FlagValueKind::Text, "etcd", NO_TRACING),
    ignored("experimental-distributed-tracing-instance-id", FlagValueKind::Text, "", NO_TRACING),
    ignored("experimental-distributed-tracing-sampling-rate", FlagValueKind::Number, "0", NO_TRACING),
    ignored("unsafe-no-fsync", FlagValueKind::Bool, "false", "Writes are always synced."),
];

/// Returns all flags, with the TLS flags last.
pub(super) fn all() -> impl Iterator<Item = FlagDefinition> {
    FLAGS.iter().copied().chain(tls_table::all())
}

/// Looks up a flag by name. Also accepts names without the `experimental-` prefix, which etcd 3.6 dropped.
pub(super) fn find(name: &str) -> Option<FlagDefinition> {
    if let Some(flag) = all().find(|flag| flag.name == name) {
        return Some(flag);
    }
    all().find(|flag| flag.name.strip_prefix("experimental-") == Some(name))
}
