//! Opens the etcd-backed store from upstream's `--etcd-*` flags.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use jiff::SignedDuration;
use kube_api_values::duration;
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

/// The default key prefix.
pub(crate) const DEFAULT_PREFIX: &str = "/registry";

/// The key that marks a store while a restore fills it. A file would not stop the other machines that share the store.
#[doc(hidden)]
pub const RESTORE_MARKER_KEY: &str = "/registry/restore-in-progress";

/// The etcd client flags other than the endpoints: TLS, key prefix and compaction.
#[derive(Args, Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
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
    /// The prefix of all keys in etcd, so that several clusters can share one etcd; objects are stored under
    /// PREFIX/registry.
    #[arg(long, default_value = DEFAULT_PREFIX, value_name = "PREFIX")]
    etcd_prefix: String,
    /// The interval between etcd compactions; 0s disables compaction by this server.
    #[arg(long, default_value = "5m", value_parser = duration::parse_setting, value_name = "DURATION")]
    etcd_compaction_interval: SignedDuration,
    #[arg(skip)]
    #[serde(skip)]
    dialer: Option<Dialer>,
}

impl Default for EtcdFlags {
    fn default() -> Self {
        Self {
            etcd_cafile: None,
            etcd_certfile: None,
            etcd_keyfile: None,
            etcd_prefix: DEFAULT_PREFIX.into(),
            etcd_compaction_interval: SignedDuration::from_mins(5),
            dialer: None,
        }
    }
}

/// Compares the flags, and not the dialer.
impl PartialEq for EtcdFlags {
    fn eq(&self, other: &Self) -> bool {
        serde_json::to_value(self).ok() == serde_json::to_value(other).ok()
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    kube_shared_base::text::read(path)
        .map_err(|error| format!("{}: {error}", path.display()))
        .with_kind(ErrorKind::InvalidConfig)
}

impl EtcdFlags {
    /// Returns these flags with the dialer of an egress proxy.
    #[doc(hidden)]
    #[must_use]
    pub fn with_dialer(&self, dialer: Option<Dialer>) -> Self {
        Self { dialer, ..self.clone() }
    }

    /// Returns these flags, with those that have their defaults taken from `earlier`.
    #[doc(hidden)]
    #[must_use]
    pub fn or(&self, earlier: Self) -> Self {
        let mut merged = self.clone();
        merged.etcd_cafile = merged.etcd_cafile.or(earlier.etcd_cafile);
        merged.etcd_certfile = merged.etcd_certfile.or(earlier.etcd_certfile);
        merged.etcd_keyfile = merged.etcd_keyfile.or(earlier.etcd_keyfile);

        if self.etcd_prefix == DEFAULT_PREFIX {
            merged.etcd_prefix = earlier.etcd_prefix;
        }
        if self.etcd_compaction_interval == Self::default().etcd_compaction_interval {
            merged.etcd_compaction_interval = earlier.etcd_compaction_interval;
        }
        merged
    }

    /// Resets the compaction interval to its default.
    #[doc(hidden)]
    pub fn reset_compaction_interval(&mut self) {
        self.etcd_compaction_interval = Self::default().etcd_compaction_interval;
    }

    /// Returns these flags in a form that does not depend on the working directory.
    #[doc(hidden)]
    #[must_use]
    pub fn with_absolute_paths(&self) -> Self {
        let mut flags = self.clone();
        for path in [&mut flags.etcd_cafile, &mut flags.etcd_certfile, &mut flags.etcd_keyfile] {
            *path = path.take().map(|path| std::path::absolute(&path).unwrap_or(path));
        }
        flags
    }

    fn config(&self, urls: &[String]) -> Result<EtcdConfig, Failure> {
        let mut config = EtcdConfig::new(urls);
        config.dialer.clone_from(&self.dialer);
        config.ca_pem = self.etcd_cafile.as_deref().map(read).transpose()?;
        if let Some((certificate, key)) = self.etcd_certfile.as_deref().zip(self.etcd_keyfile.as_deref()) {
            config.identity_pem = Some((read(certificate)?, read(key)?));
        }
        Ok(config)
    }

    /// Checks that the TLS files are readable.
    #[doc(hidden)]
    pub fn check(&self, urls: &[String]) -> Result<(), Failure> {
        self.config(urls).map(drop)
    }

    /// Connects to etcd at `urls`, retrying while it starts up, and begins periodic compaction. Must be
    /// called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if a file is unreadable, no URL responds in time, or an upstream cluster's objects are stored
    /// under the prefix.
    pub async fn open(&self, urls: &[String]) -> Result<Arc<dyn Store>, Failure> {
        match self.open_any(urls).await? {
            (store, None) => Ok(store),
            (_, Some(prefix)) => Err(ErrorKind::WrongStore.because(format!(
                "etcd holds a stock Kubernetes cluster's objects below {prefix}; nothing was written. \
                Serve them with kube-apiserver, or use another --etcd-prefix"
            ))),
        }
    }

    /// Opens the etcd store. If an upstream Kubernetes cluster keeps its objects under the configured
    /// non-default prefix, returns the store without a key prefix, together with that prefix.
    pub(crate) async fn open_any(
        &self,
        urls: &[String],
    ) -> Result<(Arc<dyn Store>, Option<String>), Failure> {
        let config = self.config(urls)?;
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        let mut outage = Outage::default();
        let store = loop {
            match EtcdStore::open(config.clone()).await {
                Err(error) if Instant::now() < deadline => {
                    outage.unreachable("reach etcd", &error);
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                opened => break opened?,
            }
        };
        if self.etcd_compaction_interval.is_positive() {
            let compacted = store.clone();
            let interval = self.etcd_compaction_interval.unsigned_abs();
            tokio::spawn(async move { compacted.compact_every(interval).await });
        }
        let store: Arc<dyn Store> = Arc::new(store);
        let prefix = format!("/{}", self.etcd_prefix.trim_matches('/'));
        Ok(match prefix.as_str() {
            DEFAULT_PREFIX | "/" => (store, None),
            _ if !has_stock_cluster(&*store, &prefix).await? => {
                (Arc::new(RootedStore::new(store, prefix)), None)
            }
            _ => (store, Some(prefix)),
        })
    }

    /// Waits without a timeout until etcd serves a linearizable read, then opens the store.
    #[doc(hidden)]
    pub async fn open_with_quorum(&self, urls: &[String]) -> Result<Arc<dyn Store>, Failure> {
        let config = self.config(urls)?;
        let mut outage = Outage::default();
        let read = async || {
            EtcdStore::open(config.clone())
                .await?
                .range(RangeRequest::prefix(DEFAULT_PREFIX).with_limit(1).keys_only())
                .await
        };
        loop {
            let why = match tokio::time::timeout(QUORUM_READ_TIMEOUT, read()).await {
                Ok(Ok(_)) => {
                    outage.recovered();
                    return self.open(urls).await;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no answer".to_owned(),
            };
            outage.unreachable("reach a quorum of etcd", &why);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Whether an upstream API server keeps its objects below `prefix`.
pub(crate) async fn has_stock_cluster(store: &dyn Store, prefix: &str) -> Result<bool, Failure> {
    let namespaces = RangeRequest::prefix(format!("{prefix}/namespaces/")).with_limit(1).keys_only();
    Ok(!store.range(namespaces).await?.kvs.is_empty())
}

/// Rejects a store that a restore has only partly filled.
#[doc(hidden)]
pub async fn refuse_unfinished_restore(store: &dyn Store) -> Result<(), Failure> {
    match store.get(RESTORE_MARKER_KEY).await? {
        Some(_) => Err(ErrorKind::DataLoss
            .because("a restore into this store is unfinished: wait for it, or run the restore again")),
        None => Ok(()),
    }
}
