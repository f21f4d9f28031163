//! The etcdctl command line. `ETCDCTL_*` environment variables apply where a flag is absent.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, Parser, Subcommand, ValueEnum};
use jiff::SignedDuration;
use kube_api::pki::Identity;
use kube_api_values::duration;
use kube_cluster_compose::Failure;
use rustls::ClientConfig;

use super::client::EndpointClient;
use crate::flags::files::read_text;
use crate::storage::etcd_member;

/// The certificate directory inside a control plane container.
const PKI: &str = "/etc/kubernetes/pki";
/// The environment variable that replaces `/etc/kubernetes/pki` when etcdctl runs outside a control plane
/// container.
pub const PKI_VARIABLE: &str = "KUBERNETES_PKI";

/// A command line client for etcd.
#[derive(Debug, Parser)]
#[command(name = "etcdctl", version)]
pub(super) struct EtcdctlFlags {
    /// The etcd endpoints, as http:// or https:// URLs, or unix:// followed by a socket path [default:
    /// $ETCDCTL_ENDPOINTS or 127.0.0.1:2379].
    #[arg(long, global = true, value_delimiter = ',', value_name = "URLS")]
    endpoints: Vec<String>,
    /// The CA that verifies server certificates, PEM [default: $ETCDCTL_CACERT].
    #[arg(long, global = true, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// The client certificate, PEM [default: $ETCDCTL_CERT].
    #[arg(long, global = true, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// The private key for --cert [default: $ETCDCTL_KEY].
    #[arg(long, global = true, value_name = "FILE")]
    key: Option<PathBuf>,
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value = "simple", value_name = "FORMAT")]
    pub(super) write_out: OutputFormat,
    /// The timeout of each request.
    #[arg(long, global = true, default_value = "5s", value_parser = duration::parse, value_name = "DURATION")]
    pub(super) command_timeout: SignedDuration,
    #[command(subcommand)]
    pub(super) command: EtcdctlCommand,
}

/// The output format of responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    /// Comma-separated text.
    Simple,
    /// The response as JSON.
    Json,
    /// A table with borders.
    Table,
}

#[derive(Debug, Subcommand)]
pub(super) enum EtcdctlCommand {
    /// Prints a key and its value, or all keys and values in a range.
    Get(GetArgs),
    /// Sets a key.
    Put {
        // A separate argument ID avoids a clash with the global `--key` flag.
        #[arg(id = "stored_key", value_name = "KEY")]
        key: String,
        value: String,
    },
    /// Deletes a key or a range of keys.
    Del(KeyRangeArgs),
    /// Discards the history before a revision.
    #[command(visible_alias = "compact")]
    Compaction {
        revision: u64,
        /// Accepted for compatibility with etcdctl; has no effect.
        #[arg(long)]
        physical: bool,
    },
    /// Defragments the storage of each endpoint, to free the space of compacted revisions.
    Defrag {
        /// Use the endpoints of all cluster members instead of --endpoints.
        #[arg(long)]
        cluster: bool,
    },
    /// Alarm commands.
    Alarm {
        #[command(subcommand)]
        command: AlarmCommand,
    },
    /// Membership commands.
    Member {
        #[command(subcommand)]
        command: MemberCommand,
    },
    /// Endpoint commands.
    Endpoint {
        #[command(subcommand)]
        command: EndpointCommand,
    },
    /// Snapshot commands.
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Prints the version of the API.
    Version,
}

#[derive(Debug, Args)]
pub(super) struct KeyRangeArgs {
    #[arg(id = "stored_key", value_name = "KEY")]
    pub(super) key: String,
    /// The exclusive end of the range.
    pub(super) range_end: Option<String>,
    /// Select all keys that have the given key as a prefix.
    #[arg(long, conflicts_with = "range_end")]
    pub(super) prefix: bool,
}

#[derive(Debug, Args)]
pub(super) struct GetArgs {
    #[command(flatten)]
    pub(super) keys: KeyRangeArgs,
    /// Print only keys.
    #[arg(long)]
    pub(super) keys_only: bool,
    /// Print only values.
    #[arg(long)]
    pub(super) print_value_only: bool,
    /// The maximum number of results; 0 for no limit.
    #[arg(long, default_value_t = 0, value_name = "NUMBER")]
    pub(super) limit: u64,
}

#[derive(Debug, Subcommand)]
pub(super) enum AlarmCommand {
    /// Lists all alarms.
    List,
    /// Disarms all alarms.
    Disarm,
}

#[derive(Debug, Subcommand)]
pub(super) enum MemberCommand {
    /// Lists the members.
    List,
    /// Removes a member by its ID.
    Remove {
        #[arg(value_parser = |id: &str| u64::from_str_radix(id, 16))]
        id: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum EndpointCommand {
    /// Checks the health of each endpoint.
    Health,
    /// Prints the status of each endpoint.
    Status,
}

#[derive(Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// Saves a snapshot to a file.
    Save { file: PathBuf },
}

impl EtcdctlFlags {
    /// Returns a client for each configured endpoint.
    pub(super) fn servers(&self) -> Result<Vec<EndpointClient>, Failure> {
        let tls = self.tls()?;
        self.endpoint_urls().iter().map(|url| EndpointClient::new(url, tls.as_ref())).collect()
    }

    fn endpoint_urls(&self) -> Vec<String> {
        if !self.endpoints.is_empty() {
            return self.endpoints.clone();
        }
        match env_var("ETCDCTL_ENDPOINTS") {
            Some(list) => list.split(',').map(str::to_owned).collect(),
            None => vec!["127.0.0.1:2379".to_owned()],
        }
    }

    /// Returns the TLS configuration, or `None` if no CA is given.
    pub(super) fn tls(&self) -> Result<Option<Arc<ClientConfig>>, Failure> {
        let Some(ca) = flag_or_env(self.cacert.as_deref(), "ETCDCTL_CACERT") else { return Ok(None) };

        let cert = flag_or_env(self.cert.as_deref(), "ETCDCTL_CERT");
        let key = flag_or_env(self.key.as_deref(), "ETCDCTL_KEY");
        let identity = match (cert, key) {
            (Some(cert), Some(key)) => {
                Some(Identity { cert_pem: read_pem(&cert)?, key_pem: read_pem(&key)? })
            }
            _ => None,
        };

        let config = etcd_member::client_tls(identity.as_ref(), &read_pem(&ca)?)?;
        Ok(Some(Arc::new(config)))
    }
}

/// Returns an environment variable. An empty one counts as unset.
fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn flag_or_env(flag: Option<&Path>, variable: &str) -> Option<PathBuf> {
    match flag {
        Some(path) => Some(path.to_owned()),
        None => env_var(variable).map(PathBuf::from),
    }
}

/// Reads a PEM file. A missing path under `/etc/kubernetes/pki` is looked up under `$KUBERNETES_PKI` instead.
fn read_pem(path: &Path) -> Result<String, Failure> {
    if !path.exists()
        && let Some(pki_dir) = env_var(PKI_VARIABLE)
        && let Ok(relative) = path.strip_prefix(PKI)
    {
        return read_text(&Path::new(&pki_dir).join(relative));
    }
    read_text(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn global_flags_parse_before_and_after_subcommand() {
        for line in [
            "etcdctl --key /k --cert /c get a --prefix --keys-only",
            "etcdctl put a b --key=/k --cert=/c",
            "etcdctl endpoint status --cert /c -w table --key /k",
        ] {
            let flags = EtcdctlFlags::parse_from(line.split(' '));
            assert_eq!((flags.key, flags.cert), (Some("/k".into()), Some("/c".into())), "{line}");
        }
    }
}
