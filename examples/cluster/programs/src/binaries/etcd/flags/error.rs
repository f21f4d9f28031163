//! The errors in etcd's flags, environment variables and configuration file.
//!
//! Where etcd or Go's `flag` package has the same error, the message is theirs. Each message includes its
//! cause, because these errors are printed before logging is set up, as a single line.

use std::io;
use std::num::ParseIntError;

use kube_api_values::yaml;
use kube_cluster_compose::Failure;

use super::definition::FlagOrigin;
use crate::binaries::etcd::tls::TlsPolicyError;

/// A reason for which the server's settings could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FlagError {
    #[error("'{0}' is not a valid flag")]
    PositionalArgument(String),
    #[error("flag provided but not defined: -{0}")]
    UnknownFlag(String),
    #[error("flag needs an argument: -{0}")]
    MissingArgument(String),
    #[error("invalid boolean value {value:?} for -{name}: parse error")]
    InvalidBoolean { name: String, value: String },
    #[error("invalid value {value:?} for {origin}: {cause}")]
    InvalidValue { origin: FlagOrigin, value: String, cause: ValueError },
    #[error(
        "conflicting environment variable {0:?} is shadowed by corresponding command-line flag \
         (either unset environment variable or disable flag)"
    )]
    ShadowedVariable(String),
    #[error("open {path}: no such file or directory")]
    MissingConfigFile { path: String },
    #[error("open {path}: {cause}")]
    UnreadableConfigFile { path: String, cause: io::Error },
    #[error("{path}: {cause}")]
    InvalidConfigFile { path: String, cause: ConfigFileError },
    #[error(transparent)]
    Settings(#[from] SettingsError),
}

impl FlagError {
    /// Whether the command line is malformed, which Go's `flag` package reports with the usage text.
    pub(crate) fn is_usage_error(&self) -> bool {
        matches!(
            self,
            Self::UnknownFlag(_)
                | Self::MissingArgument(_)
                | Self::InvalidBoolean { .. }
                | Self::InvalidValue { origin: FlagOrigin::CommandLine(_), .. }
        )
    }
}

/// An invalid value of a single flag.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    /// The value is not a boolean, number or duration, whichever the flag takes.
    #[error("parse error")]
    Parse,
    #[error("invalid value")]
    UnknownKeyword,
    #[error("unknown auto-compaction-mode {0:?}")]
    UnknownCompactionMode(String),
    #[error("unrecognized level: {0:?}")]
    UnknownLogLevel(String),
    #[error("unknown logger option {0:?}")]
    UnknownLogger(String),
    #[error("auth: invalid auth options")]
    InvalidAuthOptions,
    /// The value asks for an unsupported feature. The flag's help text says which.
    #[error("{}", .help.to_lowercase().trim_end_matches('.'))]
    Unsupported { help: &'static str },
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    TlsPolicy(#[from] TlsPolicyError),
}

/// An invalid listen URL or advertised URL.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    UnknownScheme(String),
    #[error("URL must not contain a path: {0}")]
    HasPath(String),
    #[error("URL address does not have the form \"host:port\": {0}")]
    MissingPort(String),
    #[error("--{flag} {url:?} must be \"host:port\" (missing port in address)")]
    MissingAdvertisedPort { flag: &'static str, url: String },
    #[error("a file is missing in {0}")]
    MissingSocketPath(String),
    #[error("expected IP in URL for binding ({0})")]
    NotAnIpAddress(String),
}

/// Invalid content of the configuration file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigFileError {
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    #[error("{key}: expected a section")]
    NotASection { key: String },
    #[error("{key}: expected one value")]
    NotAValue { key: String },
}

/// Settings that conflict, or that the server cannot use.
///
/// A `prefix` is that of the TLS flags concerned: empty or `peer-`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("--heartbeat-interval must be >0 (set to 0ms)")]
    ZeroHeartbeatInterval,
    #[error("--election-timeout must be >0 (set to 0ms)")]
    ZeroElectionTimeout,
    #[error(
        "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
    )]
    ElectionTimeoutTooShort { election: u64, heartbeat: u64 },
    #[error("--election-timeout[{election}ms] is too long, and should be set less than 50000ms")]
    ElectionTimeoutTooLong { election: u64 },
    #[error("--experimental-watch-progress-notify-interval must be >0")]
    ZeroProgressInterval,
    #[error("--max-request-bytes and --max-txn-ops must be >0")]
    ZeroRequestLimit,
    #[error("selfSignedCertValidity is invalid,it should be greater than 0")]
    ZeroCertificateValidity,
    #[error("error parsing CompactionRetention: {0}")]
    InvalidRetentionCount(ParseIntError),
    #[error("error parsing CompactionRetention: time: invalid duration {0:?}")]
    InvalidRetentionPeriod(String),
    #[error("--{prefix}cert-file and --{prefix}key-file go together")]
    IncompleteServerKeyPair { prefix: &'static str },
    #[error("--{prefix}client-cert-file and --{prefix}client-key-file go together")]
    IncompleteClientKeyPair { prefix: &'static str },
    #[error("TLS flags need --{prefix}cert-file and --{prefix}key-file")]
    MissingCertificate { prefix: &'static str },
    #[error("--{prefix}client-cert-auth needs --{prefix}trusted-ca-file")]
    MissingTrustedCa { prefix: &'static str },
    #[error("AllowedCNs and AllowedHostnames are mutually exclusive (cns=[...], hostnames=[...])")]
    AllowedNamesAndHosts,
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    TlsPolicy(#[from] TlsPolicyError),
    #[error(transparent)]
    InitialCluster(Failure),
}
