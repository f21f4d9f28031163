//! The etcd server's settings, as set by its flags.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use kube_cluster_compose::Failure;
use kube_store::AutoCompaction;

use super::error::SettingsError;
use super::tokens::JwtFlags;
use super::value::{address, check_advertised, duration, host};
use crate::binaries::etcd::tls::{CertKeyPaths, TlsFiles, TlsPolicy, self_signed};
use crate::storage::etcd_member::InitialClusterConfig;

/// The subdirectory names for the self-signed client and peer certificates.
const CLIENT_CERT_SUBDIR: &str = "client";
const PEER_CERT_SUBDIR: &str = "peer";

pub(super) const DEFAULT_BCRYPT_COST: u32 = 10;
/// 1.5 MiB, as in etcd.
const DEFAULT_MAX_REQUEST_BYTES: usize = 1536 * 1024;
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
const CONTROL_PLANE_QUOTA_BYTES: u64 = 8 << 30;

/// The bounds that etcd puts on the election timeout.
const MIN_HEARTBEATS_PER_ELECTION: u64 = 5;
const MAX_ELECTION_TIMEOUT_MILLIS: u64 = 50_000;

const SECONDS_PER_HOUR: u64 = 3600;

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
            max_request_bytes: DEFAULT_MAX_REQUEST_BYTES,
            max_txn_ops: 128,
            quota_backend_bytes: 0,
            quota_reserve_bytes: 0,
            quota_reserve_prefixes: Vec::new(),
            auto_compaction_mode: CompactionMode::Periodic,
            auto_compaction_retention: "0".into(),
            bcrypt_cost: DEFAULT_BCRYPT_COST,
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
        prefix: &'static str,
        policy: &TlsPolicy,
        self_signed_dir: &Path,
    ) -> Result<Option<TlsFiles>, SettingsError> {
        let server = match (self.certificate.clone(), self.key.clone()) {
            (Some(certificate), Some(key)) => CertKeyPaths { certificate, key },
            (None, None) => {
                self.check_unused(prefix)?;
                if !self.needs_self_signed() {
                    return Ok(None);
                }
                self_signed::cert_key_paths(self_signed_dir)
            }
            _ => return Err(SettingsError::IncompleteServerKeyPair { prefix }),
        };
        let client = match (self.client_certificate.clone(), self.client_key.clone()) {
            (Some(certificate), Some(key)) => CertKeyPaths { certificate, key },
            (None, None) => server.clone(),
            _ => return Err(SettingsError::IncompleteClientKeyPair { prefix }),
        };

        // Without a CA no client certificate is requested, so none of these restrictions would be enforced.
        let restricts_clients =
            self.client_cert_auth || !self.allowed_names.is_empty() || !self.allowed_hosts.is_empty();
        if restricts_clients && self.trusted_ca.is_none() {
            return Err(SettingsError::MissingTrustedCa { prefix });
        }
        if !self.allowed_names.is_empty() && !self.allowed_hosts.is_empty() {
            return Err(SettingsError::AllowedNamesAndHosts);
        }

        Ok(Some(TlsFiles {
            server,
            client,
            trusted_ca: self.trusted_ca.clone(),
            insecure_skip_verify: self.needs_self_signed(),
            crl: self.crl.clone(),
            allowed_names: self.allowed_names.clone(),
            allowed_hosts: self.allowed_hosts.clone(),
            policy: policy.clone(),
        }))
    }

    /// Rejects TLS flags given without a certificate, so that the operator does not assume that client
    /// restrictions are enforced.
    fn check_unused(&self, prefix: &'static str) -> Result<(), SettingsError> {
        let unused = Self { client_certificate: None, client_key: None, auto_tls: false, ..self.clone() };
        if unused != Self::default() {
            return Err(SettingsError::MissingCertificate { prefix });
        }
        Ok(())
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
    pub(crate) fn validate(&self) -> Result<(), SettingsError> {
        self.validate_raft_timing()?;
        self.validate_urls()?;

        if self.watch_progress_notify_interval.is_zero() {
            return Err(SettingsError::ZeroProgressInterval);
        }
        if self.max_request_bytes == 0 || self.max_txn_ops == 0 {
            return Err(SettingsError::ZeroRequestLimit);
        }
        let needs_self_signed = self.client_tls.needs_self_signed() || self.peer_tls.needs_self_signed();
        if needs_self_signed && self.self_signed_cert_years == 0 {
            return Err(SettingsError::ZeroCertificateValidity);
        }

        // The server derives these values again later. Deriving them here reports errors before it starts.
        self.auto_compaction()?;
        self.tls.check()?;
        self.client_tls()?;
        self.peer_tls()?;
        self.origin().named().map_err(|error| SettingsError::InitialCluster(error.into()))?;
        Ok(())
    }

    fn validate_raft_timing(&self) -> Result<(), SettingsError> {
        let heartbeat = self.heartbeat_interval;
        let election = self.election_timeout;
        if heartbeat == 0 {
            return Err(SettingsError::ZeroHeartbeatInterval);
        }
        if election == 0 {
            return Err(SettingsError::ZeroElectionTimeout);
        }
        if election < MIN_HEARTBEATS_PER_ELECTION * heartbeat {
            return Err(SettingsError::ElectionTimeoutTooShort { election, heartbeat });
        }
        if election > MAX_ELECTION_TIMEOUT_MILLIS {
            return Err(SettingsError::ElectionTimeoutTooLong { election });
        }
        Ok(())
    }

    fn validate_urls(&self) -> Result<(), SettingsError> {
        let listen_urls =
            self.listen_client_urls.iter().chain(&self.listen_peer_urls).chain(&self.listen_metrics_urls);
        for url in listen_urls {
            address(url)?;
        }

        for url in &self.initial_advertise_peer_urls {
            check_advertised("initial-advertise-peer-urls", url)?;
        }
        for url in &self.advertise_client_urls {
            check_advertised("advertise-client-urls", url)?;
        }
        Ok(())
    }

    /// Returns the data directory, which defaults to `<name>.etcd`.
    pub(crate) fn data_dir(&self) -> PathBuf {
        if self.data_dir.is_empty() {
            return PathBuf::from(format!("{}.etcd", self.name));
        }
        self.data_dir.clone()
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

    /// Returns the storage quota in bytes, above which writes are rejected, or `None` if it follows the memory.
    pub(crate) fn quota(&self) -> Option<u64> {
        match u64::try_from(self.quota_backend_bytes) {
            Ok(0) => self.default_quota(),
            Ok(bytes) => Some(bytes),
            // A negative quota means no limit.
            Err(_) => Some(u64::MAX),
        }
    }

    fn default_quota(&self) -> Option<u64> {
        if self.has_cluster_limits() {
            None
        } else if self.is_control_plane {
            Some(CONTROL_PLANE_QUOTA_BYTES)
        } else {
            Some(DEFAULT_QUOTA_BYTES)
        }
    }

    /// Returns the directory of the self-signed client or peer certificate.
    fn self_signed_dir(&self, side: &str) -> PathBuf {
        self.data_dir().join("fixtures").join(side)
    }

    /// Generates any missing self-signed certificates that `--auto-tls` or `--peer-auto-tls` requires.
    pub(crate) fn generate_certificates(&self, now: SystemTime) -> Result<(), Failure> {
        self.generate_certificate(CLIENT_CERT_SUBDIR, &self.client_tls, &self.listen_client_urls, now)?;
        self.generate_certificate(PEER_CERT_SUBDIR, &self.peer_tls, &self.listen_peer_urls, now)
    }

    fn generate_certificate(
        &self,
        side: &str,
        flags: &TlsFlags,
        urls: &[String],
        now: SystemTime,
    ) -> Result<(), Failure> {
        if flags.needs_self_signed() {
            let hosts = urls.iter().filter_map(|url| host(url)).collect();
            self_signed::generate(&self.self_signed_dir(side), hosts, self.self_signed_cert_years, now)?;
        } else if flags.auto_tls {
            tracing::warn!("ignoring {side} auto TLS since certs given");
        }
        Ok(())
    }

    /// Returns the TLS files for client traffic, if TLS is configured.
    pub(crate) fn client_tls(&self) -> Result<Option<TlsFiles>, SettingsError> {
        self.client_tls.files("", &self.tls, &self.self_signed_dir(CLIENT_CERT_SUBDIR))
    }

    /// Returns the TLS files for peer traffic, if TLS is configured.
    pub(crate) fn peer_tls(&self) -> Result<Option<TlsFiles>, SettingsError> {
        self.peer_tls.files("peer-", &self.tls, &self.self_signed_dir(PEER_CERT_SUBDIR))
    }

    /// Returns the auto compaction policy parsed from the mode and retention flags.
    pub(crate) fn auto_compaction(&self) -> Result<AutoCompaction, SettingsError> {
        let retention = self.auto_compaction_retention.as_str();
        match self.auto_compaction_mode {
            CompactionMode::Revision => match retention.parse() {
                Ok(0) => Ok(AutoCompaction::Off),
                Ok(revisions) => Ok(AutoCompaction::Revisions(revisions)),
                Err(error) => Err(SettingsError::InvalidRetentionCount(error)),
            },
            CompactionMode::Periodic => match parse_retention_period(retention) {
                Some(period) if period.is_zero() => Ok(AutoCompaction::Off),
                Some(period) => Ok(AutoCompaction::Age(period)),
                None => Err(SettingsError::InvalidRetentionPeriod(retention.to_owned())),
            },
        }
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

/// Parses a retention period, which is a number of hours or a Go duration.
fn parse_retention_period(text: &str) -> Option<Duration> {
    match text.parse::<u64>() {
        Ok(hours) => hours.checked_mul(SECONDS_PER_HOUR).map(Duration::from_secs),
        Err(_) => duration(text),
    }
}
