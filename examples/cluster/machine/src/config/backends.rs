use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kube_cluster_compose::{Builder, Failure, Node};
use kube_node::seam::{NetworkPlugin, Runtime};
use kube_store::Store;

use super::ControlPlaneConfig;

type Change<T> = Arc<dyn Fn(T) -> T + Send + Sync>;
type OpenStore = Arc<dyn Fn(PathBuf) -> BoxFuture<'static, Result<Arc<dyn Store>, Failure>> + Send + Sync>;

/// The caller's own parts of a machine. Changes apply in the order in which they are added.
///
/// Those of the store and the cluster need the control plane in this process, so they rule out static pods and further control plane
/// nodes. Workers can join.
///
/// A machine follows changed settings by executing its program again, so a store has to keep its data on disk.
#[derive(Clone, Default)]
#[must_use]
pub struct Backends {
    open_store: Option<OpenStore>,
    pub(crate) store: Changes<Arc<dyn Store>>,
    pub(crate) cluster: Changes<Builder>,
    pub(crate) runtime: Changes<Arc<dyn Runtime>>,
    pub(crate) network: Changes<Arc<dyn NetworkPlugin>>,
    pub(crate) node: Changes<Node>,
}

impl Backends {
    /// Keeps the objects in the store that `open` returns for the data directory. Backups and compaction are then the caller's job.
    pub fn store<F>(self, open: impl Fn(PathBuf) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Arc<dyn Store>, Failure>> + Send + 'static,
    {
        Self { open_store: Some(Arc::new(move |dir| open(dir).boxed())), ..self }
    }

    /// Puts a store in front of the configured one. Backups and `etcdctl` read what is behind it.
    pub fn wrap_store(
        mut self,
        wrap: impl Fn(Arc<dyn Store>) -> Arc<dyn Store> + Send + Sync + 'static,
    ) -> Self {
        self.store.0.push(Arc::new(wrap));
        self
    }

    /// Changes the control plane: kinds, admission plugins, controllers, scheduler plugins. The store and the supervisor stay the machine's.
    pub fn cluster(mut self, change: impl Fn(Builder) -> Builder + Send + Sync + 'static) -> Self {
        self.cluster.0.push(Arc::new(change));
        self
    }

    /// Puts a container runtime in front of the configured one.
    pub fn wrap_runtime(
        mut self,
        wrap: impl Fn(Arc<dyn Runtime>) -> Arc<dyn Runtime> + Send + Sync + 'static,
    ) -> Self {
        self.runtime.0.push(Arc::new(wrap));
        self
    }

    /// Puts a pod network in front of the built-in one, or of the embedded runtime's CNI plugins. With any other network the start fails.
    pub fn wrap_network(
        mut self,
        wrap: impl Fn(Arc<dyn NetworkPlugin>) -> Arc<dyn NetworkPlugin> + Send + Sync + 'static,
    ) -> Self {
        self.network.0.push(Arc::new(wrap));
        self
    }

    /// Changes the machine's node: volume drivers, the dataplane, the kubelet's settings.
    pub fn node(mut self, change: impl Fn(Node) -> Node + Send + Sync + 'static) -> Self {
        self.node.0.push(Arc::new(change));
        self
    }

    pub(crate) fn has_store(&self) -> bool {
        self.open_store.is_some()
    }

    pub(crate) fn open_store(
        &self,
        data_dir: &Path,
    ) -> Option<BoxFuture<'static, Result<Arc<dyn Store>, Failure>>> {
        self.open_store.as_ref().map(|open| open(data_dir.to_owned()))
    }

    pub(crate) fn changes_control_plane(&self) -> bool {
        self.has_store() || !self.store.is_empty() || !self.cluster.is_empty()
    }

    pub(crate) fn check(&self, control_plane: &ControlPlaneConfig) -> Result<(), Failure> {
        if self.changes_control_plane() && control_plane.static_pods {
            return Err(
                "static pods would run without this program's own store and control plane changes".into()
            );
        }
        match self.has_store() && control_plane.store != super::Store::Embedded {
            true => Err("--store has no effect: this program has a store of its own".into()),
            false => Ok(()),
        }
    }
}

impl fmt::Debug for Backends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backends").field("has_store", &self.has_store()).finish_non_exhaustive()
    }
}

pub(crate) struct Changes<T>(Vec<Change<T>>);

impl<T> Changes<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn apply(&self, value: T) -> T {
        self.0.iter().fold(value, |value, change| change(value))
    }
}

impl<T> Clone for Changes<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Default for Changes<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}
