//! All flags: etcd's of 3.4 to 3.6, and three of ours.
//!
//! A flag sets something; or it means nothing here, and a note says why if it is given; or taking it would mislead, and it is
//! refused. What comes twice in etcd, for clients and for other members, is one row.

use std::path::PathBuf;

use super::settings::{ClusterState, CompactionMode, Engine, Settings, TlsFlags};
use super::tokens::tokens;
use super::value::{Kind, list, number, switch, time, urls, word};

type Set<S> = fn(&mut S, &str) -> Result<(), String>;

/// A flag.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) help: &'static str,
    pub(super) does: Does,
}

/// What comes of a flag.
#[derive(Debug, Clone, Copy)]
pub(super) enum Does {
    /// It sets something.
    Sets(Set<Settings>),
    /// It sets something of the TLS of one side.
    SetsTls(Side, Set<TlsFlags>),
    /// It means nothing here, unless it has this value, with which it means what is so anyway.
    Notes(&'static str),
    /// Only this value is taken.
    Refuses(&'static str),
}

/// To whom TLS is spoken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Clients,
    Peers,
}

/// A flag of both sides.
struct TlsFlag {
    /// Its name in a configuration file, in the section of its side.
    key: &'static str,
    /// Its names, towards clients and towards members; empty where there is none.
    names: [&'static str; 2],
    kind: Kind,
    help: &'static str,
    set: Set<TlsFlags>,
}

const fn sets(name: &'static str, kind: Kind, help: &'static str, set: Set<Settings>) -> Flag {
    Flag { name, kind, help, does: Does::Sets(set) }
}

const fn notes(name: &'static str, kind: Kind, usual: &'static str, why: &'static str) -> Flag {
    Flag { name, kind, help: why, does: Does::Notes(usual) }
}

const fn refuses(name: &'static str, kind: Kind, only: &'static str, why: &'static str) -> Flag {
    Flag { name, kind, help: why, does: Does::Refuses(only) }
}

/// Sets a field by a function that reads its value.
macro_rules! set {
    ($($field:ident).+ = $read:expr) => {
        |settings, text| {
            settings.$($field).+ = $read(text)?;
            Ok(())
        }
    };
}

fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

fn words(text: &str) -> Result<Vec<String>, String> {
    Ok(list(text))
}

fn path(text: &str) -> Result<PathBuf, String> {
    Ok(text.into())
}

fn file(text: &str) -> Result<Option<PathBuf>, String> {
    Ok(if text.is_empty() { None } else { Some(text.into()) })
}

fn state(text: &str) -> Result<ClusterState, String> {
    word(text, &[("new", ClusterState::New), ("existing", ClusterState::Existing)])
}

fn mode(text: &str) -> Result<CompactionMode, String> {
    // etcd looks at it later than at other words, and says so.
    let modes = [("periodic", CompactionMode::Periodic), ("revision", CompactionMode::Revision)];
    word(text, &modes).map_err(|_| format!("unknown auto-compaction-mode {text:?}"))
}

fn engine(text: &str) -> Result<Engine, String> {
    let engines = [
        ("embedded", Engine::Embedded),
        #[cfg(feature = "rocksdb")]
        ("rocksdb", Engine::Rocksdb),
        ("memory", Engine::Memory),
    ];
    word(text, &engines)
}

fn cost(text: &str) -> Result<u32, String> {
    let cost: u32 = number(text)?;
    // etcd takes the usual one instead of one that is none.
    Ok(if (4..=31).contains(&cost) { cost } else { 10 })
}

fn level(text: &str) -> Result<Option<&'static str>, String> {
    let levels = [
        ("debug", "debug"),
        ("info", "info"),
        ("warn", "warn"),
        ("error", "error"),
        ("dpanic", "error"),
        ("panic", "error"),
        ("fatal", "error"),
    ];
    word(text, &levels).map(Some).map_err(|_| format!("unrecognized level: {text:?}"))
}

fn detail(text: &str) -> Result<bool, String> {
    // etcd takes any other word for its usual one.
    Ok(text == "extensive")
}

fn outputs(text: &str) -> Result<Vec<String>, String> {
    Ok(list(text).into_iter().map(|name| name.replace("systemd/journal", "default")).collect())
}

const NO_WAL: &str = "There is no separate WAL: all data is in --data-dir.";
const NO_BOLT: &str = "There is no bbolt file.";
const NO_DISCOVERY: &str = "Discovery is not supported: list the members with --initial-cluster.";
const NO_V2: &str = "The v2 API is not served.";
const NO_TRACING: &str = "Distributed tracing is not supported.";
const NOT_COMPARED: &str = "Data read from disk is verified by checksums; members are not compared.";
const LASTING_CHECKPOINTS: &str = "Lease checkpoints are always persisted.";
const OWN_PACE: &str = "Compaction always yields to other work.";
const NO_ROTATION: &str = "Log rotation is not supported.";

/// All flags that are of one kind each.
const FLAGS: &[Flag] = &[
    sets("name", Kind::Text, "This member's name [default].", set!(name = text)),
    sets("data-dir", Kind::Text, "Path to the data directory [NAME.etcd].", set!(data_dir = path)),
    sets(
        "engine",
        Kind::Text,
        "The storage engine: embedded, rocksdb or memory [embedded].",
        set!(engine = engine),
    ),
    notes("wal-dir", Kind::Text, "", NO_WAL),
    sets(
        "snapshot-count",
        Kind::Number,
        "Raft log entries kept for slow followers; a follower further behind gets a snapshot [5000].",
        set!(snapshot_count = number),
    ),
    sets(
        "heartbeat-interval",
        Kind::Number,
        "The heartbeat interval in milliseconds [100].",
        set!(heartbeat_interval = number),
    ),
    sets(
        "election-timeout",
        Kind::Number,
        "The election timeout in milliseconds [1000].",
        set!(election_timeout = number),
    ),
    notes(
        "initial-election-tick-advance",
        Kind::Bool,
        "true",
        "The initial election timing is not configurable.",
    ),
    sets(
        "listen-client-urls",
        Kind::Text,
        "URLs to listen on for client traffic, with IP addresses [http://localhost:2379].",
        set!(listen_client_urls = urls),
    ),
    sets(
        "advertise-client-urls",
        Kind::Text,
        "Client URLs to advertise [--listen-client-urls].",
        set!(advertise_client_urls = urls),
    ),
    sets(
        "listen-peer-urls",
        Kind::Text,
        "URLs to listen on for peer traffic; enables clustering [http://localhost:2380 in a cluster].",
        set!(listen_peer_urls = urls),
    ),
    sets(
        "listen-metrics-urls",
        Kind::Text,
        "URLs that serve only /metrics, /health, /livez, /readyz and /version; all other URLs serve them too.",
        |settings, text| {
            settings.listen_metrics_urls.extend(urls(text)?);
            Ok(())
        },
    ),
    sets("listen-client-http-urls", Kind::Text, "Same as --listen-metrics-urls.", |settings, text| {
        settings.listen_metrics_urls.extend(urls(text)?);
        Ok(())
    }),
    sets(
        "initial-advertise-peer-urls",
        Kind::Text,
        "Peer URLs to advertise [http://localhost:2380].",
        set!(initial_advertise_peer_urls = urls),
    ),
    sets(
        "initial-cluster",
        Kind::Text,
        "The initial members of a new cluster, or the members of the one to join, as NAME=URL,… [this member].",
        set!(initial_cluster = words),
    ),
    sets(
        "initial-cluster-state",
        Kind::Text,
        "Whether a member without data bootstraps a cluster (new) or joins one that has added it (existing) [new].",
        set!(initial_cluster_state = state),
    ),
    sets(
        "initial-cluster-token",
        Kind::Text,
        "Distinguishes clusters with the same initial members [etcd-cluster].",
        set!(initial_cluster_token = text),
    ),
    sets(
        "force-new-cluster",
        Kind::Bool,
        "Remove all other members before starting, after a quorum is lost for good.",
        set!(force_new_cluster = switch),
    ),
    sets(
        "max-request-bytes",
        Kind::Number,
        "The maximum request size in bytes [1572864].",
        set!(max_request_bytes = number),
    ),
    sets(
        "max-txn-ops",
        Kind::Number,
        "The maximum number of operations in a transaction [128].",
        set!(max_txn_ops = number),
    ),
    sets(
        "quota-backend-bytes",
        Kind::Number,
        "The storage quota, above which writes are rejected; 0 for 2 GiB, negative for no limit [0].",
        set!(quota_backend_bytes = number),
    ),
    sets(
        "quota-reserve-bytes",
        Kind::Number,
        "Room beyond the quota for overwrites that grow little; with it a NOSPACE alarm blocks no writes [0].",
        set!(quota_reserve_bytes = number),
    ),
    sets(
        "quota-reserve-prefixes",
        Kind::Text,
        "Key prefixes below which any put may use that reserve.",
        set!(quota_reserve_prefixes = words),
    ),
    sets(
        "auto-compaction-mode",
        Kind::Text,
        "The auto compaction mode: periodic or revision [periodic].",
        set!(auto_compaction_mode = mode),
    ),
    sets(
        "auto-compaction-retention",
        Kind::Text,
        "The history to retain: hours, a duration such as 5m, or a number of revisions; 0 keeps all [0].",
        set!(auto_compaction_retention = text),
    ),
    sets(
        "bcrypt-cost",
        Kind::Number,
        "The bcrypt cost for hashing passwords [10].",
        set!(bcrypt_cost = cost),
    ),
    sets(
        "auth-token-ttl",
        Kind::Number,
        "The lifetime of an auth token after its last use, in seconds [300].",
        set!(auth_token_ttl = number),
    ),
    sets(
        "auth-token",
        Kind::Text,
        "The auth token type: simple, or jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m [simple].",
        set!(json_web_tokens = tokens),
    ),
    sets(
        "experimental-watch-progress-notify-interval",
        Kind::Time,
        "The interval between watch progress notifications [10m].",
        set!(watch_progress_notify_interval = time),
    ),
    sets(
        "experimental-warning-apply-duration",
        Kind::Time,
        "Writes that take longer are counted as slow [100ms].",
        set!(warning_apply_duration = time),
    ),
    sets(
        "grpc-keepalive-interval",
        Kind::Time,
        "Idle time before a keepalive ping; 0 disables pings [2h].",
        set!(grpc_keepalive_interval = time),
    ),
    sets(
        "grpc-keepalive-timeout",
        Kind::Time,
        "The timeout of a keepalive ping [20s].",
        set!(grpc_keepalive_timeout = time),
    ),
    notes("grpc-keepalive-min-time", Kind::Time, "5s", "Keepalive pings from clients are not limited."),
    sets(
        "socket-reuse-port",
        Kind::Bool,
        "Set SO_REUSEPORT, so that other processes can listen on the same ports.",
        set!(socket_reuse_port = switch),
    ),
    notes("socket-reuse-address", Kind::Bool, "true", "SO_REUSEADDR is always set."),
    sets("tls-min-version", Kind::Text, "TLS1.2 or TLS1.3 [TLS1.2].", |settings, text| {
        settings.tls.set_least(text)
    }),
    sets(
        "tls-max-version",
        Kind::Text,
        "The maximum TLS version: TLS1.2 or TLS1.3 [TLS1.3].",
        |settings, text| settings.tls.set_most(text),
    ),
    sets("cipher-suites", Kind::Text, "Cipher suites of TLS 1.2, by Go's names [all].", |settings, text| {
        settings.tls.set_suites(&list(text))
    }),
    sets(
        "metrics",
        Kind::Text,
        "The level of detail of /metrics: basic, or extensive to add request latencies [basic].",
        set!(extensive_metrics = detail),
    ),
    sets(
        "log-level",
        Kind::Text,
        "debug, info, warn, error, panic or fatal [RUST_LOG, or warn].",
        set!(log_level = level),
    ),
    sets("debug", Kind::Bool, "Same as --log-level debug.", |settings, text| {
        settings.log_level = if switch(text)? { Some("debug") } else { settings.log_level };
        Ok(())
    }),
    sets(
        "log-outputs",
        Kind::Text,
        "The log output: stderr, stdout or a file [stderr].",
        set!(log_outputs = outputs),
    ),
    sets("logger", Kind::Text, "zap or capnslog; both use the same log format.", |_, text| match text {
        "zap" | "capnslog" => Ok(()),
        _ => Err(format!("unknown logger option {text:?}")),
    }),
    notes("log-package-levels", Kind::Text, "", "Use RUST_LOG for per-module levels."),
    refuses("enable-log-rotation", Kind::Bool, "false", NO_ROTATION),
    notes("log-rotation-config-json", Kind::Text, "", NO_ROTATION),
    notes("log-format", Kind::Text, "json", "The log format is fixed."),
    notes("max-snapshots", Kind::Number, "5", "Old snapshots are not kept."),
    notes("max-wals", Kind::Number, "5", NO_WAL),
    notes("snapshot-catchup-entries", Kind::Number, "5000", "Use --snapshot-count."),
    notes("experimental-snapshot-catchup-entries", Kind::Number, "5000", "Use --snapshot-count."),
    notes("backend-bbolt-freelist-type", Kind::Text, "map", NO_BOLT),
    notes("experimental-backend-bbolt-freelist-type", Kind::Text, "array", NO_BOLT),
    notes("backend-batch-interval", Kind::Time, "", "Pending writes are always batched."),
    notes("backend-batch-limit", Kind::Number, "0", "Pending writes are always batched."),
    notes(
        "max-concurrent-streams",
        Kind::Number,
        "4294967295",
        "The limit is 65536 concurrent streams per connection.",
    ),
    sets(
        "enable-grpc-gateway",
        Kind::Bool,
        "Enable the gRPC gateway, which serves the API as JSON under /v3/.",
        set!(json_gateway = switch),
    ),
    notes("raft-read-timeout", Kind::Time, "5s", "Unresponsive peers are detected by heartbeats."),
    notes("raft-write-timeout", Kind::Time, "5s", "Unresponsive peers are detected by heartbeats."),
    refuses("discovery", Kind::Text, "", NO_DISCOVERY),
    refuses("discovery-srv", Kind::Text, "", NO_DISCOVERY),
    refuses("discovery-endpoints", Kind::Text, "", NO_DISCOVERY),
    refuses("discovery-token", Kind::Text, "", NO_DISCOVERY),
    notes("discovery-fallback", Kind::Text, "proxy", NO_DISCOVERY),
    notes("discovery-proxy", Kind::Text, "", NO_DISCOVERY),
    notes("discovery-srv-name", Kind::Text, "", NO_DISCOVERY),
    notes(
        "strict-reconfig-check",
        Kind::Bool,
        "true",
        "Reconfigurations that would lose quorum are always rejected.",
    ),
    notes("pre-vote", Kind::Bool, "true", "Pre-vote is always enabled."),
    refuses("enable-v2", Kind::Bool, "false", NO_V2),
    refuses("experimental-enable-v2v3", Kind::Text, "", NO_V2),
    notes("v2-deprecation", Kind::Text, "not-yet", NO_V2),
    refuses("proxy", Kind::Text, "off", "Proxy mode is not supported."),
    notes("proxy-failure-wait", Kind::Number, "5000", "Proxy mode is not supported."),
    notes("proxy-refresh-interval", Kind::Number, "30000", "Proxy mode is not supported."),
    notes("proxy-dial-timeout", Kind::Number, "1000", "Proxy mode is not supported."),
    notes("proxy-write-timeout", Kind::Number, "5000", "Proxy mode is not supported."),
    notes("proxy-read-timeout", Kind::Number, "0", "Proxy mode is not supported."),
    notes("cors", Kind::Text, "*", "CORS is not supported."),
    refuses("host-whitelist", Kind::Text, "*", "The Host header is not checked."),
    sets(
        "self-signed-cert-validity",
        Kind::Number,
        "The validity of self-signed certificates, in years [1].",
        set!(made_years = number),
    ),
    notes("enable-pprof", Kind::Bool, "false", "There is no /debug/pprof."),
    notes("feature-gates", Kind::Text, "", NOT_COMPARED),
    notes("experimental-initial-corrupt-check", Kind::Bool, "false", NOT_COMPARED),
    notes("experimental-corrupt-check-time", Kind::Time, "0s", NOT_COMPARED),
    notes("experimental-compact-hash-check-enabled", Kind::Bool, "false", NOT_COMPARED),
    notes("experimental-compact-hash-check-time", Kind::Time, "1m", NOT_COMPARED),
    sets(
        "experimental-enable-lease-checkpoint",
        Kind::Bool,
        "Checkpoint the remaining TTL of long leases every 5 minutes, for members that restart or join. Set it on all members.",
        set!(lease_checkpoints = switch),
    ),
    notes("experimental-enable-lease-checkpoint-persist", Kind::Bool, "false", LASTING_CHECKPOINTS),
    notes("experimental-compaction-batch-limit", Kind::Number, "1000", OWN_PACE),
    notes("experimental-compaction-sleep-interval", Kind::Time, "10ms", OWN_PACE),
    notes(
        "experimental-peer-skip-client-san-verification",
        Kind::Bool,
        "false",
        "Names in peer certificates are checked only by --peer-cert-allowed-*.",
    ),
    notes("experimental-downgrade-check-time", Kind::Time, "5s", "Downgrades are not supported."),
    notes("experimental-memory-mlock", Kind::Bool, "false", "Memory is not locked."),
    notes(
        "experimental-warning-unary-request-duration",
        Kind::Time,
        "300ms",
        "Request latencies are reported as metrics.",
    ),
    notes("experimental-max-learners", Kind::Number, "1", "The limit is one learner at a time."),
    notes(
        "experimental-txn-mode-write-with-shared-buffer",
        Kind::Bool,
        "true",
        "Transactions have no buffer.",
    ),
    notes(
        "experimental-bootstrap-defrag-threshold-megabytes",
        Kind::Number,
        "0",
        "Defragmentation is automatic.",
    ),
    notes(
        "experimental-stop-grpc-service-on-defrag",
        Kind::Bool,
        "false",
        "Defragmentation does not block requests.",
    ),
    notes("experimental-enable-distributed-tracing", Kind::Bool, "false", NO_TRACING),
    notes("experimental-distributed-tracing-address", Kind::Text, "localhost:4317", NO_TRACING),
    notes("experimental-distributed-tracing-service-name", Kind::Text, "etcd", NO_TRACING),
    notes("experimental-distributed-tracing-instance-id", Kind::Text, "", NO_TRACING),
    notes("experimental-distributed-tracing-sampling-rate", Kind::Number, "0", NO_TRACING),
    notes("unsafe-no-fsync", Kind::Bool, "false", "Writes are always synced."),
];

/// All flags of TLS.
const TLS: &[TlsFlag] = &[
    TlsFlag {
        key: "cert-file",
        names: ["cert-file", "peer-cert-file"],
        kind: Kind::Text,
        help: "The TLS certificate, PEM; reloaded when it changes.",
        set: set!(certificate = file),
    },
    TlsFlag {
        key: "key-file",
        names: ["key-file", "peer-key-file"],
        kind: Kind::Text,
        help: "The certificate's private key, PEM.",
        set: set!(key = file),
    },
    TlsFlag {
        key: "client-cert-file",
        names: ["client-cert-file", "peer-client-cert-file"],
        kind: Kind::Text,
        help: "The client certificate for connections to peers, if it differs from the serving certificate.",
        set: set!(client_certificate = file),
    },
    TlsFlag {
        key: "client-key-file",
        names: ["client-key-file", "peer-client-key-file"],
        kind: Kind::Text,
        help: "The certificate's private key, PEM.",
        set: set!(client_key = file),
    },
    TlsFlag {
        key: "trusted-ca-file",
        names: ["trusted-ca-file", "peer-trusted-ca-file"],
        kind: Kind::Text,
        help: "The trusted CA, PEM; as in etcd, setting it requires a client certificate signed by it.",
        set: set!(authority = file),
    },
    TlsFlag {
        key: "client-cert-auth",
        names: ["client-cert-auth", "peer-client-cert-auth"],
        kind: Kind::Bool,
        help: "Require a client certificate, and use its common name as the username.",
        set: set!(asks_clients = switch),
    },
    TlsFlag {
        key: "crl-file",
        names: ["client-crl-file", "peer-crl-file"],
        kind: Kind::Text,
        help: "The certificate revocation list, PEM.",
        set: set!(revoked = file),
    },
    TlsFlag {
        key: "allowed-cn",
        names: ["", "peer-cert-allowed-cn"],
        kind: Kind::Text,
        help: "Accept only certificates with one of these common names.",
        set: set!(allowed_names = words),
    },
    TlsFlag {
        key: "allowed-hostname",
        names: ["client-cert-allowed-hostname", "peer-cert-allowed-hostname"],
        kind: Kind::Text,
        help: "Accept only certificates that are valid for one of these hosts.",
        set: set!(allowed_hosts = words),
    },
    TlsFlag {
        key: "auto-tls",
        names: ["auto-tls", "peer-auto-tls"],
        kind: Kind::Bool,
        help: "Generate a self-signed certificate if none is given; it encrypts traffic but authenticates nobody.",
        set: set!(automatic = switch),
    },
];

impl TlsFlag {
    fn of(&self, side: Side) -> Option<Flag> {
        let [clients, peers] = self.names;
        let name = if side == Side::Clients { clients } else { peers };
        let Self { kind, help, set, .. } = *self;
        (!name.is_empty()).then_some(Flag { name, kind, help, does: Does::SetsTls(side, set) })
    }
}

/// All flags, those of TLS behind the others.
pub(super) fn all() -> impl Iterator<Item = Flag> {
    let tls =
        [Side::Clients, Side::Peers].into_iter().flat_map(|side| TLS.iter().filter_map(move |f| f.of(side)));
    FLAGS.iter().copied().chain(tls)
}

/// The flag of a name. What etcd 3.5 calls experimental has lost that word in 3.6.
pub(super) fn find(name: &str) -> Option<Flag> {
    let experimental = |flag: &Flag| flag.name.strip_prefix("experimental-") == Some(name);
    all().find(|flag| flag.name == name).or_else(|| all().find(experimental))
}

/// The flag of TLS that a configuration file calls so in the section of a side.
pub(super) fn find_tls(side: Side, key: &str) -> Option<Flag> {
    TLS.iter().find(|flag| flag.key == key)?.of(side)
}
