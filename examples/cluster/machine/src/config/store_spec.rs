//! The store's part of the configuration. It is needed before anything can be resolved.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd::EtcdOptions;
use tokio::sync::OnceCell;

use super::backends::{CustomizeFnChain, StoreFactory};
use super::{CustomBackends, MachineConfig, StoreChoice};

type DynStore = Arc<dyn kube_store::Store>;

/// The kind, location and limits of a machine's store.
#[derive(Clone)]
pub(crate) struct StoreSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) kind: StoreChoice,
    /// The caller's own store, which takes the place of `kind`.
    pub(crate) custom: Option<StoreFactory>,
    pub(crate) wrappers: CustomizeFnChain<DynStore>,
    pub(crate) is_external: bool,
    /// Whether the caller replaces or wraps the store, or changes the control plane.
    pub(crate) is_customized: bool,
    pub(crate) etcd: EtcdOptions,
    pub(crate) egress_selector_file: Option<PathBuf>,
    pub(crate) quota: Option<u64>,
}

impl StoreSpec {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            kind: config.control_plane.store.clone(),
            custom: config.backends.open_store.clone(),
            wrappers: config.backends.store.clone(),
            is_external: config.has_external_store(),
            is_customized: config.backends.changes_control_plane(),
            etcd: config.control_plane.etcd.clone(),
            egress_selector_file: config.roles.egress_selector_file().map(PathBuf::from),
            quota: config.roles.store_quota,
        }
    }

    pub(crate) fn open_custom(&self) -> Option<BoxFuture<'static, Result<DynStore, Failure>>> {
        self.custom.as_ref().map(|open| open(self.data_dir.clone()))
    }
}

impl CustomBackends {
    /// Lets the checks before a start and the start itself share the custom store, which may not open twice.
    pub(crate) fn opening_store_once(self) -> Self {
        let Some(open) = self.open_store.clone() else { return self };
        let opened = Arc::new(OnceCell::new());

        self.store(move |dir| {
            let open = open.clone();
            let opened = opened.clone();
            async move { opened.get_or_try_init(|| open(dir)).await.cloned() }
        })
    }
}
