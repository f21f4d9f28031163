//! The etcd server's settings, as set by its flags.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use kube_cluster_compose::Failure;
use kube_store::AutoCompaction;

use super::tokens::JwtFlags;
use super::value::{address, check_advertised, duration, host};
use crate::binaries::etcd::tls::{TlsFiles, TlsPolicy, self_signed};
use crate::storage::etcd_member::InitialClusterConfig;

/// The subdirectory names for the self-signed client and peer certificates.
const CLIENT_CERT_SUBDIR: &str = "client";
const PEER_CERT_SUBDIR: &str = "peer";

/// The etcd server's settings. Fields are named after etcd's flags.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct EtcdSettings {
    pub(crate) name: String,
    /// The data directory. Empty means `<name>.etcd`.
    pub(crate) data_dir: PathBuf,
    pub(crate) listen_client_urls: Vec<String>,
    pub(crate) advertise_client_urls: Vec<String>,
    pub(crate) listen_peer_urls: Vec<String>,
    /// URLs that serve only the HTTP endpoints, such as `/metrics`.
    pub(crate) listen_metrics_urls: Vec<String>,
    pub(crate) initial_advertise_peer_urls: Vec<String>,
    pub(crate) initial_cluster: Vec<String>,
    pub(crate) initial_cluster_state: InitialClusterState,
    pub(crate) initial_cluster_token: String,
    pub(crate) client_tls: TlsFlags,
    pub(crate) peer_tls: TlsFlags,
    pub(crate) tls: TlsPolicy,
    /// The validity of self-signed certificates, in years.
    pub(crate) self_signed_cert_years: u32,
    pub(crate) engine: StorageEngineKind,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_txn_ops: usize,
    /// The storage quota: 0 means 2 GiB, and a negative value means no limit.
    pub(crate) quota_backend_bytes: i64,
    pub(crate) quota_reserve_bytes: u64,
    pub(crate) quota_reserve_prefixes: Vec<String>,
    pub(crate) auto_compaction_mode: CompactionMode,
    pub(crate) auto_compaction_retention: String,
    pub(crate) bcrypt_cost: u32,
    /// The lifetime of an auth token, in seconds.
    pub(crate) auth_token_ttl: u64,
    pub(crate) json_web_tokens: Option<JwtFlags>,
    pub(crate) snapshot_count: u64,
    /// The Raft heartbeat interval. This and `election_timeout` are in milliseconds.
    pub(crate) heartbeat_interval: u64,
    pub(crate) election_timeout: u64,
    pub(crate) watch_progress_notify_interval: Duration,
    pub(crate) warning_apply_duration: Duration,
    pub(crate) grpc_keepalive_interval: Duration,
    pub(crate) grpc_keepalive_timeout: Duration,
    pub(crate) socket_reuse_port: bool,
    pub(crate) force_new_cluster: bool,
    /// Whether Unix sockets are accessible only to their owner. No flag sets this.
    pub(crate) private_sockets: bool,
    /// Whether the program is the `etcd` of the `cluster` binary. No flag sets this.
    pub(crate) is_control_plane: bool,
    pub(crate) lease_checkpoints: bool,
    /// Whether metrics include request latencies.
    pub(crate) extensive_metrics: bool,
    pub(crate) json_gateway: bool,
    pub(crate) log_level: Option<&'static str>,
    pub(crate) log_format: Option<crate::output::logging::LogFormat>,
    pub(crate) log_outputs: Vec<String>,
}

impl Default for EtcdSettings {
    fn default() -> Self {
        Self {
            name: "default".into(),
            data_dir: PathBuf::new(),
            listen_client_urls: vec!["http://localhost:2379".into()],
            advertise_client_urls: Vec::new(),
            listen_peer_urls: Vec::new(),
            listen_metrics_urls: Vec::new(),
            initial_advertise_peer_urls: vec!["http://localhost:2380".into()],
            initial_cluster: Vec::new(),
            initial_cluster_state: InitialClusterState::New,
            initial_cluster_token: "etcd-cluster".into(),
            client_tls: TlsFlags::default(),
            peer_tls: TlsFlags::default(),
            tls: TlsPolicy::default(),
            self_signed_cert_years: 1,
            engine: StorageEngineKind::Embedded,
            max_request_bytes: 3 << 19,
            max_txn_ops: 128,
            quota_backend_bytes: 0,
            quota_reserve_bytes: 0,
            quota_reserve_prefixes: Vec::new(),
            auto_compaction_mode: CompactionMode::Periodic,
            auto_compaction_retention: "0".into(),
            bcrypt_cost: 10,
            auth_token_ttl: 300,
            json_web_tokens: None,
            snapshot_count: 5000,
            heartbeat_interval: 100,
            election_timeout: 1000,
            watch_progress_notify_interval: Duration::from_secs(600),
            warning_apply_duration: Duration::from_millis(100),
            grpc_keepalive_interval: Duration::from_secs(7200),
            grpc_keepalive_timeout: Duration::from_secs(20),
            socket_reuse_port: false,
            force_new_cluster: false,
            private_sockets: false,
            is_control_plane: false,
            lease_checkpoints: false,
            extensive_metrics: false,
            json_gateway: true,
            log_level: None,
            log_format: None,
            log_outputs: Vec::new(),
        }
    }
}

/// The TLS flags for either client traffic or peer traffic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TlsFlags {
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    /// The certificate for outgoing connections, if it differs from the serving certificate.
    pub(crate) client_certificate: Option<PathBuf>,
    pub(crate) client_key: Option<PathBuf>,
    pub(crate) trusted_ca: Option<PathBuf>,
    pub(crate) crl: Option<PathBuf>,
    pub(crate) client_cert_auth: bool,
    /// Whether to generate a self-signed certificate and key if none are given.
    pub(crate) auto_tls: bool,
    pub(crate) allowed_names: Vec<String>,
    pub(crate) allowed_hosts: Vec<String>,
}

impl TlsFlags {
    /// Whether a self-signed certificate and key must be generated.
    fn needs_self_signed(&self) -> bool {
        self.auto_tls && self.certificate.is_none() && self.key.is_none()
    }

    /// Returns the TLS files, if a certificate is given or is generated in `self_signed_dir`. `prefix` is the
    /// flag prefix: empty or `peer-`.
    fn files(
        &self,
        prefix: &str,
        limits: &TlsPolicy,
        self_signed_dir: &Path,
    ) -> Result<Option<TlsFiles>, String> {
        let pair = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => (certificate.clone(), key.clone()),
            (None, None) => {
                self.check_unused(prefix)?;
                if !self.needs_self_signed() {
                    return Ok(None);
                }
                self_signed::cert_key_paths(self_signed_dir)
            }
            _ => return Err(format!("--{prefix}cert-file and --{prefix}key-file go together")),
        };
        let client = match (&self.client_certificate, &self.client_key) {
            (Some(certificate), Some(key)) => (certificate.clone(), key.clone()),
            (None, None) => pair.clone(),
            _ => return Err(format!("--{prefix}client-cert-file and --{prefix}client-key-file go together")),
        };
        let restricts =
            self.client_cert_auth || !self.allowed_names.is_empty() || !self.allowed_hosts.is_empty();
        if restricts && self.trusted_ca.is_none() {
            return Err(format!("--{prefix}client-cert-auth needs --{prefix}trusted-ca-file"));
        }
        if !self.allowed_names.is_empty() && !self.allowed_hosts.is_empty() {
            return Err(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[...], hostnames=[...])".into(),
            );
        }
        Ok(Some(TlsFiles {
            server: pair,
            client,
            trusted_ca: self.trusted_ca.clone(),
            insecure_skip_verify: self.needs_self_signed(),
            crl: self.crl.clone(),
            allowed_names: self.allowed_names.clone(),
            allowed_hosts: self.allowed_hosts.clone(),
            limits: limits.clone(),
        }))
    }

    /// Rejects TLS flags given without a certificate, so that the operator does not assume that client
    /// restrictions are enforced.
    fn check_unused(&self, prefix: &str) -> Result<(), String> {
        let unused = Self { client_certificate: None, client_key: None, auto_tls: false, ..self.clone() };
        if unused == Self::default() {
            return Ok(());
        }
        Err(format!("TLS flags need --{prefix}cert-file and --{prefix}key-file"))
    }
}

/// The value of `--initial-cluster-state`: how a member without data starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InitialClusterState {
    /// Bootstraps a new cluster with the other initial members.
    New,
    /// Joins a cluster that has already added this member.
    Existing,
}

/// The storage engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StorageEngineKind {
    /// Stores data on disk and syncs every write.
    Embedded,
    /// Stores data on disk in RocksDB.
    #[cfg(feature = "rocksdb")]
    Rocksdb,
    /// Stores data in memory, so it is lost when the process exits.
    Memory,
}

/// The auto compaction mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompactionMode {
    /// Compacts revisions older than the retention period.
    Periodic,
    /// Compacts all but a number of recent revisions.
    Revision,
}

impl EtcdSettings {
    /// Rejects conflicting settings and values that the server cannot use.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let heartbeat = self.heartbeat_interval;
        let election = self.election_timeout;
        if heartbeat == 0 {
            return Err("--heartbeat-interval must be >0 (set to 0ms)".into());
        }
        if election == 0 {
            return Err("--election-timeout must be >0 (set to 0ms)".into());
        }
        if 5 * heartbeat > election {
            return Err(format!(
                "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
            ));
        }
        if election > 50_000 {
            return Err(format!(
                "--election-timeout[{election}ms] is too long, and should be set less than 50000ms"
            ));
        }
        let listen_urls =
            self.listen_client_urls.iter().chain(&self.listen_peer_urls).chain(&self.listen_metrics_urls);
        listen_urls.map(String::as_str).try_for_each(|url| address(url).map(drop))?;
        for (flag, urls) in [
            ("initial-advertise-peer-urls", &self.initial_advertise_peer_urls),
            ("advertise-client-urls", &self.advertise_client_urls),
        ] {
            urls.iter().try_for_each(|url| check_advertised(flag, url))?;
        }
        if self.watch_progress_notify_interval.is_zero() {
            return Err("--experimental-watch-progress-notify-interval must be >0".into());
        }
        if self.max_request_bytes == 0 || self.max_txn_ops == 0 {
            return Err("--max-request-bytes and --max-txn-ops must be >0".into());
        }
        if self.self_signed_cert_years == 0
            && (self.client_tls.needs_self_signed() || self.peer_tls.needs_self_signed())
        {
            return Err("selfSignedCertValidity is invalid,it should be greater than 0".into());
        }
        self.auto_compaction()?;
        self.tls.check()?;
        self.client_tls()?;
        self.peer_tls()?;
        self.origin().named().map(drop)
    }

    /// Returns the data directory, which defaults to `<name>.etcd`.
    pub(crate) fn data_dir(&self) -> PathBuf {
        match self.data_dir.as_os_str().is_empty() {
            true => PathBuf::from(format!("{}.etcd", self.name)),
            false => self.data_dir.clone(),
        }
    }

    /// Whether this server has peers configured, or could have peers added later.
    pub(crate) fn is_clustered(&self) -> bool {
        !self.listen_peer_urls.is_empty()
            || self.initial_cluster_state == InitialClusterState::Existing
            || self.initial_cluster.iter().any(|member| !member.starts_with(&format!("{}=", self.name)))
    }

    /// Returns the settings with which this member bootstraps or joins its cluster.
    pub(crate) fn origin(&self) -> InitialClusterConfig {
        let mut origin = InitialClusterConfig::default();
        origin.name.clone_from(&self.name);
        origin.peer_urls.clone_from(&self.initial_advertise_peer_urls);
        origin.members.clone_from(&self.initial_cluster);
        origin.token.clone_from(&self.initial_cluster_token);
        origin.exists = self.initial_cluster_state == InitialClusterState::Existing;
        origin
    }

    /// Returns the client URLs to advertise, which default to the listen URLs.
    pub(crate) fn advertised_client_urls(&self) -> Vec<String> {
        match self.advertise_client_urls.as_slice() {
            [] => self.listen_client_urls.clone(),
            urls => urls.to_vec(),
        }
    }

    /// Whether the store's limits follow the machine. The cluster's static pod asks for that with its reserve, since a new
    /// flag would keep the previous release's binary from starting during an upgrade or a rollback.
    pub(crate) fn has_cluster_limits(&self) -> bool {
        self.is_control_plane && self.quota_reserve_bytes > 0
    }

    /// Returns the storage quota in bytes, above which writes are rejected, or 0 if it follows the memory.
    pub(crate) fn quota(&self) -> u64 {
        match u64::try_from(self.quota_backend_bytes) {
            Ok(0) if self.has_cluster_limits() => 0,
            Ok(0) if self.is_control_plane => 8 << 30,
            Ok(0) => 2 << 30,
            Ok(bytes) => bytes,
            Err(_) => u64::MAX,
        }
    }

    /// Returns the directory of the self-signed client or peer certificate.
    fn self_signed_dir(&self, side: &str) -> PathBuf {
        self.data_dir().join("fixtures").join(side)
    }

    /// Generates any missing self-signed certificates that `--auto-tls` or `--peer-auto-tls` requires.
    pub(crate) fn generate_certificates(&self, now: SystemTime) -> Result<(), Failure> {
        for (side, flags, urls) in [
            (CLIENT_CERT_SUBDIR, &self.client_tls, &self.listen_client_urls),
            (PEER_CERT_SUBDIR, &self.peer_tls, &self.listen_peer_urls),
        ] {
            if flags.needs_self_signed() {
                let hosts = urls.iter().filter_map(|url| host(url)).collect();
                self_signed::generate(&self.self_signed_dir(side), hosts, self.self_signed_cert_years, now)?;
            } else if flags.auto_tls {
                tracing::warn!("ignoring {side} auto TLS since certs given");
            }
        }
        Ok(())
    }

    /// Returns the TLS files for client traffic, if TLS is configured.
    pub(crate) fn client_tls(&self) -> Result<Option<TlsFiles>, String> {
        self.client_tls.files("", &self.tls, &self.self_signed_dir(CLIENT_CERT_SUBDIR))
    }

    /// Returns the TLS files for peer traffic, if TLS is configured.
    pub(crate) fn peer_tls(&self) -> Result<Option<TlsFiles>, String> {
        self.peer_tls.files("peer-", &self.tls, &self.self_signed_dir(PEER_CERT_SUBDIR))
    }

    /// Returns the auto compaction policy parsed from the mode and retention flags.
    pub(crate) fn auto_compaction(&self) -> Result<AutoCompaction, String> {
        let text = self.auto_compaction_retention.as_str();
        let parse_error = |why: String| format!("error parsing CompactionRetention: {why}");
        let invalid_duration = || parse_error(format!("time: invalid duration {text:?}"));
        let compaction = match (self.auto_compaction_mode, text.parse::<u64>()) {
            (_, Ok(0)) => AutoCompaction::Off,
            (CompactionMode::Revision, Ok(revisions)) => AutoCompaction::Revisions(revisions),
            (CompactionMode::Revision, Err(error)) => return Err(parse_error(error.to_string())),
            (CompactionMode::Periodic, Ok(hours)) => AutoCompaction::Age(Duration::from_secs(
                hours.checked_mul(3600).ok_or_else(invalid_duration)?,
            )),
            (CompactionMode::Periodic, Err(_)) => {
                AutoCompaction::Age(duration(text).ok_or_else(invalid_duration)?)
            }
        };
        Ok(if compaction == AutoCompaction::Age(Duration::ZERO) { AutoCompaction::Off } else { compaction })
    }

    /// Redirects the log to the single destination in `--log-outputs`. The default is stderr.
    pub(crate) fn redirect_log(&self) -> Result<(), Failure> {
        match self.log_outputs.as_slice() {
            [] => Ok(()),
            [output] if matches!(output.as_str(), "default" | "stderr") => Ok(()),
            [output] if output == "stdout" => Ok(rustix::stdio::dup2_stderr(rustix::stdio::stdout())?),
            [file] => {
                let opened = std::fs::OpenOptions::new().append(true).create(true).open(file);
                let opened = opened.map_err(|error| format!("--log-outputs: {file}: {error}"))?;
                Ok(rustix::stdio::dup2_stderr(opened)?)
            }
            _ => Err("--log-outputs: only one output is supported".into()),
        }
    }
}
