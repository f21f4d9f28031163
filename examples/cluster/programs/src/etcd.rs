//! The store in an etcd cluster, and upstream's flags about it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use jiff::SignedDuration;
use kube_cluster_compose::Failure;
use kube_store::{EtcdConfig, EtcdStore, RangeRequest, RootedStore, Store};
use tokio::time::Instant;

/// How long the store may take to answer at the start.
const PATIENCE: Duration = Duration::from_secs(20);

/// How long one read may wait for a quorum before the next is tried.
const QUORUM_READ: Duration = Duration::from_secs(2);

/// Where objects lie unless somebody says otherwise.
const PREFIX: &str = "/registry";

/// How an etcd cluster is used, wherever it is.
#[derive(Args, Clone, Debug)]
pub struct EtcdFlags {
    /// The CA that verifies etcd's certificates, PEM [default: the system's CAs].
    #[arg(long, value_name = "FILE")]
    etcd_cafile: Option<PathBuf>,
    /// The client certificate for etcd, PEM.
    #[arg(long, requires = "etcd_keyfile", value_name = "FILE")]
    etcd_certfile: Option<PathBuf>,
    /// The private key for --etcd-certfile.
    #[arg(long, requires = "etcd_certfile", value_name = "FILE")]
    etcd_keyfile: Option<PathBuf>,
    /// The prefix of all keys in etcd, so that several clusters can share one; objects are stored under PREFIX/registry.
    #[arg(long, default_value = PREFIX, value_name = "PREFIX")]
    etcd_prefix: String,
    /// The interval between etcd compactions; 0s disables compaction by this server.
    #[arg(long, default_value = "5m", value_name = "DURATION")]
    etcd_compaction_interval: SignedDuration,
}

impl Default for EtcdFlags {
    fn default() -> Self {
        Self {
            etcd_cafile: None,
            etcd_certfile: None,
            etcd_keyfile: None,
            etcd_prefix: PREFIX.into(),
            etcd_compaction_interval: SignedDuration::from_mins(5),
        }
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    kube_api_compat::text::read(path).map_err(|error| format!("{}: {error}", path.display()).into())
}

impl EtcdFlags {
    fn config(&self, urls: &[String]) -> Result<EtcdConfig, Failure> {
        let mut config = EtcdConfig::new(urls);
        config.ca_pem = self.etcd_cafile.as_deref().map(read).transpose()?;
        if let Some((certificate, key)) = self.etcd_certfile.as_deref().zip(self.etcd_keyfile.as_deref()) {
            config.identity_pem = Some((read(certificate)?, read(key)?));
        }
        Ok(config)
    }

    /// Checks that the files can be read.
    #[doc(hidden)]
    pub fn check(&self, urls: &[String]) -> Result<(), Failure> {
        self.config(urls).map(drop)
    }

    /// The store at these URLs, which may be started together with this process. From now on it is compacted. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// If a file cannot be read, or none of the URLs answers for a while, or a stock cluster has the prefix.
    pub async fn open(&self, urls: &[String]) -> Result<Arc<dyn Store>, Failure> {
        match self.open_any(urls).await? {
            (store, None) => Ok(store),
            (_, Some(prefix)) => Err(format!(
                "etcd holds a stock Kubernetes cluster's objects below {prefix}; nothing was written. \
                Serve them with kube-apiserver, or use another --etcd-prefix"
            )
            .into()),
        }
    }

    /// The store, or all of etcd and the prefix if a stock cluster is below one other than the default.
    pub(crate) async fn open_any(
        &self,
        urls: &[String],
    ) -> Result<(Arc<dyn Store>, Option<String>), Failure> {
        let config = self.config(urls)?;
        let end = Instant::now() + PATIENCE;
        let store = loop {
            match EtcdStore::open(config.clone()).await {
                Err(error) if Instant::now() < end => {
                    tracing::warn!(%error, "waiting for etcd");
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                opened => break opened?,
            }
        };
        if self.etcd_compaction_interval.is_positive() {
            let (compacted, interval) = (store.clone(), self.etcd_compaction_interval.unsigned_abs());
            tokio::spawn(async move { compacted.compact_every(interval).await });
        }
        let store: Arc<dyn Store> = Arc::new(store);
        let prefix = format!("/{}", self.etcd_prefix.trim_matches('/'));
        let namespaces = RangeRequest::prefix(format!("{prefix}/namespaces/")).with_limit(1).keys_only();
        Ok(match prefix.as_str() {
            PREFIX | "/" => (store, None),
            _ if store.range(namespaces).await?.kvs.is_empty() => {
                (Arc::new(RootedStore::new(store, prefix)), None)
            }
            _ => (store, Some(prefix)),
        })
    }

    /// Opens the store once it answers a linearizable read, however long that takes.
    pub(crate) async fn open_with_quorum(&self, urls: &[String]) -> Result<Arc<dyn Store>, Failure> {
        let (config, mut told) = (self.config(urls)?, None);
        let read = async || {
            EtcdStore::open(config.clone())
                .await?
                .range(RangeRequest::prefix(PREFIX).with_limit(1).keys_only())
                .await
        };
        loop {
            let why = match tokio::time::timeout(QUORUM_READ, read()).await {
                Ok(Ok(_)) => return self.open(urls).await,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no answer".to_owned(),
            };
            if told.replace(why.clone()).as_ref() != Some(&why) {
                tracing::warn!(why, "waiting for etcd to have quorum");
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}
