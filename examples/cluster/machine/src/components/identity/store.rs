//! Checks whose cluster a store holds, before an API server fills it or a kubelet acts on it.

use kube_cluster_compose::Failure;
use kube_store::Store;
use serde::Deserialize;

use super::cluster::{ClusterLifetime, ClusterMismatch, NAMESPACE};
use super::record_refusal;
use crate::components::health::Reason;
use crate::config::StoreChoice;
use crate::config::store_spec::StoreSpec;
use crate::state::history::{self, ClusterBinding, DataDirState};

/// The cluster in a store, as its `kube-system` namespace shows it.
#[derive(Debug, PartialEq)]
enum StoredCluster {
    Empty,
    /// The namespace is encrypted, so only the API server can read its UID.
    Unreadable,
    Id(String),
}

/// The decision whether a machine may start with a store.
#[derive(Debug, PartialEq)]
enum Admission {
    /// The store is accepted, and its cluster survives a restart.
    Lasting,
    /// The store is accepted, but its cluster may be gone at the next start.
    Ephemeral,
    /// The store is refused, because it has lost the machine's cluster.
    Emptied,
    /// The store is refused, because it holds another cluster.
    Foreign(ClusterMismatch),
}

/// The part of a stored namespace that is read, so that no other field can make it unreadable.
#[derive(Deserialize)]
struct StoredNamespace {
    metadata: StoredMetadata,
}

#[derive(Deserialize)]
struct StoredMetadata {
    uid: String,
}

/// Refuses a store that holds another cluster than the machine's, or none.
pub(crate) async fn admit(store: &dyn Store, spec: &StoreSpec) -> Result<ClusterLifetime, Failure> {
    let dir = &spec.data_dir;
    let is_custom = spec.custom.is_some();
    if spec.kind == StoreChoice::Memory && !is_custom {
        return Ok(ClusterLifetime::Ephemeral);
    }

    let recorded = DataDirState::read(dir)?.cluster;
    let stored = read(store).await?;
    let cause = match judge(recorded.as_ref(), stored, is_custom) {
        Admission::Lasting => return Ok(ClusterLifetime::Lasting),
        Admission::Ephemeral => {
            DataDirState::update(dir, |state| state.cluster = Some(ClusterBinding::Any))?;
            return Ok(ClusterLifetime::Ephemeral);
        }
        Admission::Foreign(mismatch) => mismatch.to_string(),
        Admission::Emptied => format!(
            "the store is empty, and this machine belongs to {}; to start empty, delete {}",
            describe(recorded),
            dir.join(history::FILE).display()
        ),
    };
    Err(record_refusal(dir, Reason::ForeignCluster, cause))
}

async fn read(store: &dyn Store) -> Result<StoredCluster, Failure> {
    let key = format!("/registry/core/namespaces/{NAMESPACE}");
    let Some(stored) = kube_api_storage::stock::peek(store, key).await? else {
        return Ok(StoredCluster::Empty);
    };

    match serde_json::from_slice::<StoredNamespace>(&stored) {
        Ok(namespace) => Ok(StoredCluster::Id(namespace.metadata.uid)),
        // An encrypted value is not JSON.
        Err(_) => Ok(StoredCluster::Unreadable),
    }
}

/// Compares the cluster that the data directory records with the one in the store.
fn judge(recorded: Option<&ClusterBinding>, stored: StoredCluster, is_custom: bool) -> Admission {
    match (recorded, stored) {
        // A program's own store may be in memory, and counts as that until a start has found a cluster in it.
        (None | Some(ClusterBinding::Any), StoredCluster::Empty) if is_custom => Admission::Ephemeral,
        // The machine is not bound to a cluster yet.
        (Some(ClusterBinding::Any), _) => Admission::Lasting,
        // Without a record, an earlier release has had objects in the store.
        (None | Some(ClusterBinding::Id(_)), StoredCluster::Empty) => Admission::Emptied,
        (Some(ClusterBinding::Id(own)), StoredCluster::Id(other)) => {
            if *own == other {
                Admission::Lasting
            } else {
                Admission::Foreign(ClusterMismatch::Foreign { own: own.clone(), other })
            }
        }
        // One of the two IDs is unknown, so the check is left to the kubelet's request gate.
        (None, StoredCluster::Id(_)) | (None | Some(ClusterBinding::Id(_)), StoredCluster::Unreadable) => {
            Admission::Lasting
        }
    }
}

fn describe(recorded: Option<ClusterBinding>) -> String {
    match recorded {
        Some(ClusterBinding::Id(id)) => format!("the cluster {id}"),
        _ => "a cluster that had objects".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_is_admitted_only_with_recorded_cluster() {
        let own = Some(ClusterBinding::Id("a".into()));
        let any = Some(ClusterBinding::Any);
        let id = |id: &str| StoredCluster::Id(id.into());
        let foreign = Admission::Foreign(ClusterMismatch::Foreign { own: "a".into(), other: "b".into() });

        for (recorded, stored, is_custom, expected) in [
            (&own, id("a"), false, Admission::Lasting),
            (&own, id("b"), false, foreign),
            (&own, StoredCluster::Unreadable, false, Admission::Lasting),
            (&own, StoredCluster::Empty, false, Admission::Emptied),
            (&own, StoredCluster::Empty, true, Admission::Emptied),
            (&any, StoredCluster::Empty, false, Admission::Lasting),
            (&any, StoredCluster::Empty, true, Admission::Ephemeral),
            (&any, id("b"), true, Admission::Lasting),
            (&None, StoredCluster::Empty, false, Admission::Emptied),
            (&None, StoredCluster::Empty, true, Admission::Ephemeral),
            (&None, id("b"), false, Admission::Lasting),
        ] {
            let case = format!("{recorded:?} {stored:?} {is_custom}");
            assert_eq!(judge(recorded.as_ref(), stored, is_custom), expected, "{case}");
        }
    }
}
