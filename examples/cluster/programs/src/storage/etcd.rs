//! Opens the etcd-backed store with its client options.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use kube_cluster_compose::Failure;
use kube_shared_base::Outage;
use kube_shared_transport::Dialer;
use kube_store::{EtcdConfig, EtcdStore, RangeRequest, RootedStore, Store, StoreExt};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::failure::{ErrorKind, ResultExt};

/// How long to wait for etcd at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout of each read while waiting for etcd to have quorum.
const QUORUM_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two attempts to reach etcd.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The default key prefix.
pub(crate) const DEFAULT_PREFIX: &str = "/registry";

/// The key that marks a store while a restore fills it. A file would not stop the other machines that share the store.
pub const RESTORE_MARKER_KEY: &str = "/registry/restore-in-progress";

/// The client options for an external etcd, other than its endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct EtcdOptions {
    /// The PEM file of the CA that verifies etcd's certificates. Default: the system's CAs.
    #[serde(rename = "etcdCafile")]
    pub ca_file: Option<PathBuf>,
    /// The PEM file of the client certificate.
    #[serde(rename = "etcdCertfile")]
    pub cert_file: Option<PathBuf>,
    /// The PEM file of the client certificate's private key.
    #[serde(rename = "etcdKeyfile")]
    pub key_file: Option<PathBuf>,
    /// The prefix of all keys, so that several clusters can share one etcd. Default: `/registry`.
    #[serde(rename = "etcdPrefix")]
    pub prefix: String,
    /// The interval between compactions. Zero disables compaction by this server. Default: 5 minutes.
    #[serde(rename = "etcdCompactionInterval", skip_serializing_if = "Option::is_none")]
    pub compaction_interval: Option<SignedDuration>,
}

impl EtcdOptions {
    /// Returns the [interval](kube_api::Config::compaction_interval) for an API server over this etcd.
    pub fn compaction_interval(&self) -> Duration {
        match self.compaction_interval {
            // A negative interval disables compaction too.
            Some(interval) => interval.try_into().unwrap_or_default(),
            None => kube_api::Config::default().compaction_interval,
        }
    }
}

impl Default for EtcdOptions {
    fn default() -> Self {
        Self {
            ca_file: None,
            cert_file: None,
            key_file: None,
            prefix: DEFAULT_PREFIX.into(),
            compaction_interval: None,
        }
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    kube_shared_base::text::read(path)
        .map_err(|error| format!("{}: {error}", path.display()))
        .with_kind(ErrorKind::InvalidConfig)
}

/// A store in etcd, by the layout of its keys.
pub(crate) enum OpenedStore {
    /// The store's keys start with `/registry`. It adds any other configured prefix itself.
    Own(Arc<dyn Store>),
    /// An upstream cluster keeps its objects directly below the non-default `prefix`. The store is the whole etcd.
    Stock { store: Arc<dyn Store>, prefix: String },
}

/// Opens the store in an etcd.
#[derive(Debug)]
pub struct EtcdConnector {
    options: EtcdOptions,
    dialer: Option<Dialer>,
}

impl EtcdConnector {
    /// Creates a connector, which goes through the `dialer` of an egress proxy if there is one.
    pub fn new(options: EtcdOptions, dialer: Option<Dialer>) -> Self {
        Self { options, dialer }
    }

    fn config(&self, urls: &[String]) -> Result<EtcdConfig, Failure> {
        let mut config = EtcdConfig::new(urls);
        config.dialer.clone_from(&self.dialer);
        config.ca_pem = self.options.ca_file.as_deref().map(read).transpose()?;
        if let Some(certificate) = &self.options.cert_file
            && let Some(key) = &self.options.key_file
        {
            config.identity_pem = Some((read(certificate)?, read(key)?));
        }
        Ok(config)
    }

    /// Checks that the TLS files are readable.
    pub fn check(&self, urls: &[String]) -> Result<(), Failure> {
        self.config(urls).map(drop)
    }

    /// Connects to etcd at `urls`, retrying while it starts up. Must be
    /// called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if a file is unreadable, no URL responds in time, or an upstream cluster's objects are stored
    /// under the prefix.
    pub async fn open(&self, urls: &[String]) -> Result<Arc<dyn Store>, Failure> {
        match self.open_any(urls).await? {
            OpenedStore::Own(store) => Ok(store),
            OpenedStore::Stock { prefix, .. } => Err(ErrorKind::WrongStore.because(format!(
                "etcd holds a stock Kubernetes cluster's objects below {prefix}; nothing was written. \
                Serve them with kube-apiserver, or use another --etcd-prefix"
            ))),
        }
    }

    /// Like [`open`](Self::open), but also accepts the objects of an upstream Kubernetes cluster.
    pub(crate) async fn open_any(&self, urls: &[String]) -> Result<OpenedStore, Failure> {
        let config = self.config(urls)?;
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        let mut outage = Outage::default();
        let store = loop {
            match EtcdStore::open(config.clone()).await {
                Err(error) if Instant::now() < deadline => {
                    outage.unreachable("reach etcd", &error);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                opened => break opened?,
            }
        };
        let store: Arc<dyn Store> = Arc::new(store);

        let prefix = format!("/{}", self.options.prefix.trim_matches('/'));
        if prefix == DEFAULT_PREFIX || prefix == "/" {
            return Ok(OpenedStore::Own(store));
        }
        if has_stock_cluster(&*store, &prefix).await? {
            return Ok(OpenedStore::Stock { store, prefix });
        }
        Ok(OpenedStore::Own(Arc::new(RootedStore::new(store, prefix))))
    }

    /// Waits without a timeout until etcd serves a linearizable read, then opens the store.
    pub async fn open_with_quorum(&self, urls: &[String]) -> Result<Arc<dyn Store>, Failure> {
        let config = self.config(urls)?;
        let mut outage = Outage::default();
        loop {
            let cause = match tokio::time::timeout(QUORUM_READ_TIMEOUT, check_quorum(config.clone())).await {
                Ok(Ok(())) => break,
                Ok(Err(error)) => error.to_string(),
                Err(_elapsed) => "no answer".to_owned(),
            };
            outage.unreachable("reach a quorum of etcd", &cause);
            tokio::time::sleep(RETRY_DELAY).await;
        }

        outage.recovered();
        self.open(urls).await
    }
}

/// Makes a linearizable read, which etcd serves only with a quorum.
async fn check_quorum(config: EtcdConfig) -> kube_store::Result<()> {
    let store = EtcdStore::open(config).await?;
    store.range(RangeRequest::prefix(DEFAULT_PREFIX).with_limit(1).keys_only()).await?;
    Ok(())
}

/// Whether an upstream API server keeps its objects below `prefix`.
pub(crate) async fn has_stock_cluster(store: &dyn Store, prefix: &str) -> Result<bool, Failure> {
    let namespaces = RangeRequest::prefix(format!("{prefix}/namespaces/")).with_limit(1).keys_only();
    Ok(!store.range(namespaces).await?.kvs.is_empty())
}

/// Rejects a store that a restore has only partly filled.
pub async fn refuse_unfinished_restore(store: &dyn Store) -> Result<(), Failure> {
    match store.get(RESTORE_MARKER_KEY).await? {
        Some(_) => Err(ErrorKind::DataLoss
            .because("a restore into this store is unfinished: wait for it, or run the restore again")),
        None => Ok(()),
    }
}
