//! Compares the cluster behind an API server with the one that the data directory records.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::data_dir::generated_names;
use parking_lot::Mutex;
use serde_json::json;

use crate::components::health::observe::is_control_plane;
use crate::state::history::{ClusterBinding, DataDirState};

pub(super) const NAMESPACE: &str = "kube-system";
/// The annotation of `kube-system` in a cluster that is new at each start.
const EPHEMERAL: &str = "cluster.local/ephemeral";
/// The length of a UID that an API server assigns. A static pod's UID is a shorter hash, which no cluster knows.
const API_UID_LENGTH: usize = 36;

/// The identity of the cluster behind an API server.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClusterIdentity {
    /// The UID of the namespace `kube-system`.
    pub(crate) id: String,
    /// Whether the cluster has another ID after each restart.
    pub(crate) is_ephemeral: bool,
}

impl ClusterIdentity {
    /// Returns `None` if the client may not read it, as in a cluster's first seconds or on a stock control plane.
    pub(crate) async fn read(client: &Client) -> Result<Option<Self>, Failure> {
        // Every release lets nodes list namespaces, but not get one.
        let by_name = ListParams::default().fields(&format!("metadata.name={NAMESPACE}"));
        let mut list = match objects::all::<Namespace>(client).list(&by_name).await {
            Ok(list) => list,
            Err(kube::Error::Api(status)) if status.code == 403 => return Ok(None),
            Err(error) => return Err(error.into()),
        };

        let namespace = list.items.pop().ok_or("the cluster has no namespace kube-system yet")?;
        let is_ephemeral = namespace.annotations().contains_key(EPHEMERAL);
        Ok(namespace.metadata.uid.map(|id| Self { id, is_ephemeral }))
    }

    /// Returns the record for a machine of this cluster.
    pub(crate) fn binding(&self) -> ClusterBinding {
        if self.is_ephemeral { ClusterBinding::Any } else { ClusterBinding::Id(self.id.clone()) }
    }
}

/// Whether a cluster survives a restart of its control plane.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ClusterLifetime {
    /// The store keeps the cluster.
    Lasting,
    /// The next start may find the store empty, and create a cluster with another ID.
    Ephemeral,
}

/// Tells workers whether the cluster will have another identity after a restart.
pub(crate) async fn set_lifetime(admin: Client, lifetime: ClusterLifetime) -> Result<(), Failure> {
    let is_ephemeral = lifetime == ClusterLifetime::Ephemeral;
    let cluster = ClusterIdentity::read(&admin).await?;
    if cluster.is_some_and(|cluster| cluster.is_ephemeral == is_ephemeral) {
        return Ok(());
    }

    // In a merge patch, `null` removes the annotation.
    let value = if is_ephemeral { Some("true") } else { None };
    let patch = Patch::Merge(json!({"metadata": {"annotations": {EPHEMERAL: value}}}));
    objects::all::<Namespace>(&admin).patch(NAMESPACE, &PatchParams::default(), &patch).await?;
    Ok(())
}

/// The reason why a machine does not trust an API server to be in its own cluster.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum ClusterMismatch {
    /// The cluster has another ID than the recorded one.
    #[error(
        "this machine belongs to the cluster {own}, and has met the cluster {other}; `cluster adopt {other}` \
         follows that"
    )]
    Foreign { own: String, other: String },
    /// No ID is recorded, and the cluster has none of the machine's pods. Holds the cluster's ID, if it shows one.
    #[error(
        "the cluster {} knows none of this machine's pods; `cluster adopt {}` follows it",
        .0.as_deref().unwrap_or("that answers"),
        .0.as_deref().unwrap_or("any")
    )]
    UnknownPods(Option<String>),
    /// The cluster shows no ID, and lacks the machine's Node. Holds the recorded ID.
    #[error(
        "this machine belongs to the cluster {0}, and the API server has neither its Node nor shows its own \
         identity"
    )]
    Unidentified(String),
}

impl ClusterMismatch {
    /// Finds the mismatch in the error of a check or of a gated request.
    pub(crate) fn in_error<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e Self> {
        std::iter::successors(Some(error), |error| error.source()).find_map(|error| error.downcast_ref())
    }
}

/// Checks whether API servers are in one machine's cluster. Clones share the cluster that they have accepted.
#[derive(Clone)]
pub(crate) struct ClusterCheck {
    dir: PathBuf,
    node: String,
    /// Whether an accepted cluster is recorded. Only the machine's own process does that.
    adopts: bool,
    accepted: Arc<Mutex<Option<ClusterIdentity>>>,
}

impl ClusterCheck {
    /// Returns a check that never writes to the data directory.
    pub(crate) fn read_only(dir: &Path, node: &str) -> Self {
        Self { dir: dir.to_owned(), node: node.to_owned(), adopts: false, accepted: Arc::default() }
    }

    /// Returns a check that records the cluster that it accepts in the data directory.
    pub(crate) fn adopting(dir: &Path, node: &str) -> Self {
        Self { adopts: true, ..Self::read_only(dir, node) }
    }

    /// Fails with a [`ClusterMismatch`] unless the server of `client` is in this machine's cluster.
    pub(crate) async fn run(&self, client: &Client) -> Result<(), Failure> {
        let seen = ClusterIdentity::read(client).await?;
        if seen.is_some() && *self.accepted.lock() == seen {
            return Ok(());
        }

        // A store in memory neither needs nor replaces the identity of the store on disk.
        if seen.as_ref().is_some_and(|seen| seen.is_ephemeral) && is_control_plane(&self.dir) {
            *self.accepted.lock() = seen;
            return Ok(());
        }

        self.compare_with_record(client, seen.as_ref()).await?;
        if let Some(seen) = seen {
            self.accept(seen);
        }
        Ok(())
    }

    /// Fails with a [`ClusterMismatch`] unless the cluster is the one that the data directory records.
    async fn compare_with_record(
        &self,
        client: &Client,
        seen: Option<&ClusterIdentity>,
    ) -> Result<(), Failure> {
        let recorded = DataDirState::read(&self.dir)?.cluster;
        let seen_id = seen.map(|seen| seen.id.clone());

        match (recorded, seen_id) {
            (Some(ClusterBinding::Any), _) => {}
            (Some(ClusterBinding::Id(own)), Some(other)) => {
                if own != other {
                    return Err(ClusterMismatch::Foreign { own, other }.into());
                }
            }
            // The server does not show its ID, so this machine's Node has to serve as evidence.
            (Some(ClusterBinding::Id(own)), None) => {
                if !self.has_node(client).await? {
                    return Err(ClusterMismatch::Unidentified(own).into());
                }
            }
            // An earlier release has recorded no ID, so this machine's pods have to serve as evidence.
            (None, seen_id) => {
                if !self.knows_pods(client).await? {
                    return Err(ClusterMismatch::UnknownPods(seen_id).into());
                }
            }
        }
        Ok(())
    }

    fn accept(&self, cluster: ClusterIdentity) {
        if self.adopts {
            let recorded = DataDirState::update(&self.dir, |state| state.cluster = Some(cluster.binding()));
            if let Err(error) = recorded {
                // The cluster is not cached, so the next check gets here again.
                tracing::debug!(%error, "failed to record the cluster's identity, retrying");
                return;
            }
        }
        *self.accepted.lock() = Some(cluster);
    }

    async fn has_node(&self, client: &Client) -> Result<bool, Failure> {
        Ok(objects::all::<Node>(client).get_metadata_opt(&self.node).await?.is_some())
    }

    /// Returns whether the cluster has any of this machine's pods. Also returns `true` for a machine without pods,
    /// which has nothing to lose.
    async fn knows_pods(&self, client: &Client) -> Result<bool, Failure> {
        let mut local = generated_names(&self.dir, "kubelet/pods");
        local.retain(|uid| uid.len() == API_UID_LENGTH);
        if local.is_empty() {
            return Ok(true);
        }

        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", self.node));
        let pods = objects::all::<Pod>(client).list_metadata(&on_node).await?;
        Ok(pods.iter().filter_map(|pod| pod.metadata.uid.as_ref()).any(|uid| local.contains(uid)))
    }
}
