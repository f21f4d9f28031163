//! Those of etcd's flags that a member beside an API server needs.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{ArgAction, Parser};
use kube_api::pki::Identity;
use kube_store::raft::PeerTls;
use kube_store::{Config, Member, ServerConfig};
use tokio::sync::watch;

use super::{MAX_REQUEST_BYTES, Origin, client_tls, mutual_tls};
use crate::Failure;
use crate::stock_flags::{self, Ignored};

/// Keeps what an API server stores, behind etcd's API.
#[derive(Debug, Parser)]
#[command(name = "etcd", version)]
pub(super) struct Flags {
    /// What this member is called.
    #[arg(long, default_value = "default", value_name = "NAME")]
    pub(super) name: String,
    /// Folder of the store.
    #[arg(long, default_value = "default.etcd", value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// Where to listen for clients: http://, https:// or unix:// and a path.
    #[arg(long, default_value = "http://localhost:2379", value_delimiter = ',', value_name = "URLS")]
    pub(super) listen_client_urls: Vec<String>,
    /// Where clients are told that this member answers.
    #[arg(long, default_value = "http://localhost:2379", value_delimiter = ',', value_name = "URLS")]
    pub(super) advertise_client_urls: Vec<String>,
    /// Where else to answer /health, /livez, /readyz and /metrics.
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    pub(super) listen_metrics_urls: Vec<String>,
    /// The certificate shown to clients, PEM.
    #[arg(long, requires_all = ["key_file", "trusted_ca_file"], value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Who has to have signed the certificates of clients, PEM.
    #[arg(long, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Whether clients need a certificate; here they always do where there is TLS.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = clap::builder::ValueParser::new(only_true))]
    client_cert_auth: bool,
    /// Where to listen for the other members of a group; without any, the store is alone.
    #[arg(long, requires = "initial_advertise_peer_urls", value_delimiter = ',', value_name = "URLS")]
    pub(super) listen_peer_urls: Vec<String>,
    /// Where they reach this one.
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    initial_advertise_peer_urls: Vec<String>,
    /// The members at the first start.
    #[arg(long, value_delimiter = ',', value_name = "NAME=URL")]
    initial_cluster: Vec<String>,
    /// Whether they found the group, or it has added this one.
    #[arg(long, default_value = "new", value_parser = ["new", "existing"], value_name = "STATE")]
    initial_cluster_state: String,
    /// What tells a new group from others of the same members.
    #[arg(long, default_value = "etcd-cluster", value_name = "TEXT")]
    initial_cluster_token: String,
    /// The certificate shown to other members, PEM.
    #[arg(long, requires_all = ["peer_key_file", "peer_trusted_ca_file"], value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE")]
    peer_key_file: Option<PathBuf>,
    /// Who has to have signed theirs, PEM.
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Writes are refused when the store would take more than this, in bytes.
    #[arg(long, default_value_t = 8 << 30, value_name = "BYTES")]
    pub(super) quota_backend_bytes: u64,
    /// The largest request, in bytes.
    #[arg(long, default_value_t = MAX_REQUEST_BYTES, value_name = "BYTES")]
    pub(super) max_request_bytes: usize,
}

fn only_true(text: &str) -> Result<bool, &'static str> {
    if text == "true" { Ok(true) } else { Err("clients without a certificate are never let in") }
}

const KEPT: &str = "the store writes its own log";

/// What `kubeadm` writes beside, so that its manifests work unchanged.
const IGNORED: &[Ignored] = &[
    ("peer-client-cert-auth", "members always need a certificate where there is TLS"),
    ("experimental-initial-corrupt-check", KEPT),
    ("experimental-watch-progress-notify-interval", "API servers need no other interval"),
    ("feature-gates", KEPT),
    ("snapshot-count", KEPT),
    ("watch-progress-notify-interval", "API servers need no other interval"),
];

impl Flags {
    /// Reads the command line; says on stderr which flags have no effect.
    pub(super) fn read() -> Result<Self, clap::Error> {
        stock_flags::read(IGNORED)
    }

    pub(super) fn tls(&self) -> Result<Option<Arc<rustls::ServerConfig>>, Failure> {
        let files = read([&self.cert_file, &self.key_file, &self.trusted_ca_file])?;
        files.map(|(identity, ca)| mutual_tls(&identity, &ca)).transpose()
    }

    /// For members that call, and for those that are called.
    pub(super) fn peer_tls(&self) -> Result<Option<(Arc<rustls::ServerConfig>, PeerTls)>, Failure> {
        let files = read([&self.peer_cert_file, &self.peer_key_file, &self.peer_trusted_ca_file])?;
        let Some((identity, ca)) = files else { return Ok(None) };
        let mut calling = client_tls(Some(&identity), &ca)?;
        calling.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some((mutual_tls(&identity, &ca)?, watch::channel(Arc::new(calling)).1)))
    }

    pub(super) fn origin(&self) -> Origin {
        Origin {
            name: self.name.clone(),
            peer_urls: self.initial_advertise_peer_urls.clone(),
            members: self.initial_cluster.clone(),
            token: self.initial_cluster_token.clone(),
            exists: self.initial_cluster_state == "existing",
        }
    }

    pub(super) fn configs(&self) -> (Config, ServerConfig) {
        let (max_request_bytes, quota_bytes) = (self.max_request_bytes, self.quota_backend_bytes);
        let (name, client_urls) = (self.name.clone(), self.advertise_client_urls.clone());
        let member = Member { name, client_urls, peer_urls: Vec::new() };
        let server = ServerConfig { member, max_request_bytes, quota_bytes, ..ServerConfig::default() };
        (Config { max_request_bytes, quota_bytes, ..Config::default() }, server)
    }
}

/// A certificate with its key, and an authority.
fn read(files: [&Option<PathBuf>; 3]) -> Result<Option<(Identity, String)>, Failure> {
    let [Some(cert), Some(key), Some(ca)] = files else { return Ok(None) };
    let read = |path: &PathBuf| {
        std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
    };
    Ok(Some((Identity { cert_pem: read(cert)?, key_pem: read(key)? }, read(ca)?)))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn a_manifest_of_kubeadm_is_understood() {
        let command = stock_flags::command::<Flags>(IGNORED);
        command.clone().debug_assert();
        let line = "etcd --advertise-client-urls=https://10.0.0.1:2379 --cert-file=/pki/server.crt --client-cert-auth=true \
            --data-dir=/var/lib/etcd --initial-cluster=n=https://10.0.0.1:2380 --key-file=/pki/server.key \
            --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 --listen-metrics-urls=http://127.0.0.1:2381 \
            --name=n --peer-client-cert-auth=true --snapshot-count=10000 --trusted-ca-file=/pki/ca.crt";
        let matches = command.clone().try_get_matches_from(line.split_whitespace()).expect("flags");
        let flags = Flags::from_arg_matches(&matches).expect("flags");
        assert_eq!((flags.listen_client_urls.len(), flags.name.as_str()), (2, "n"));
        assert!(flags.tls().is_err(), "its files are not here");
        for wrong in ["etcd --client-cert-auth=false", "etcd --cert-file=/a"] {
            assert!(command.clone().try_get_matches_from(wrong.split(' ')).is_err(), "{wrong}");
        }
    }
}
