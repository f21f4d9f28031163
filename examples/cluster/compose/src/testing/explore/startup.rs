//! Starts the cluster of a run.

use std::sync::Arc;
use std::time::Duration;

use kube_store::{AutoCompaction, MemoryStore, StoreExt};
use serde_json::Value;
use tokio::time::sleep;

use super::Explorer;
use super::perturbation::Perturbation;
use crate::testing::{TestBuilder, TestCluster};
use crate::{Error, Result, explained};

/// The most revisions by which a run with another seed is shifted.
const MAX_REVISION_SHIFT: u64 = 8;
/// The time by which such a run is shifted. It exceeds a second, the resolution of most timestamps.
const TIME_SHIFT: Duration = Duration::from_millis(1100);

/// Starts a cluster, and applies `setup` and the explorer's manifests.
pub(super) async fn start_cluster(
    explorer: &Explorer,
    perturbation: &Perturbation,
    setup: &[Value],
) -> Result<TestCluster> {
    // A rewind reads old revisions, so the store must not be compacted.
    let config = kube_store::Config { auto_compaction: AutoCompaction::Off, ..Default::default() };
    let store = Arc::new(MemoryStore::with_config(config).map_err(Error::for_component("store"))?);

    let (crds, objects): (Vec<_>, Vec<_>) =
        setup.iter().partition(|object| object["kind"] == "CustomResourceDefinition");
    if !crds.is_empty() {
        preinstall(new_builder(explorer, store.clone()), &crds).await?;
    }

    let mut builder = new_builder(explorer, store);
    if let Perturbation::Reseed(seed) = *perturbation {
        builder = builder.seed(seed);
    } else if let Some(seed) = explorer.seed {
        builder = builder.seed(seed);
    }

    let cluster = builder.start().await?;
    apply_all(&cluster, &objects).await?;
    for manifests in &explorer.manifests {
        cluster.apply(manifests).await?;
    }

    if let Perturbation::Reseed(seed) = *perturbation {
        shift_time_and_revision(&cluster, seed).await?;
    }
    Ok(cluster)
}

/// Returns a builder for a cluster over `store`, with the user's configuration.
fn new_builder(explorer: &Explorer, store: Arc<MemoryStore>) -> TestBuilder {
    let builder =
        TestCluster::builder().with(|cluster| cluster.store(store).compaction_interval(Duration::ZERO));
    (explorer.cluster)(builder)
}

/// Stores CRDs before the garbage collector starts, which would otherwise take 30 seconds to notice them.
async fn preinstall(builder: TestBuilder, crds: &[&Value]) -> Result<()> {
    // With the seed of the run, two objects would get the same UID.
    let builder = builder.nodes(0).seed(u64::MAX);
    let cluster = builder.with(|cluster| cluster.without_controllers().without_scheduler()).start().await?;
    apply_all(&cluster, crds).await?;
    cluster.stop().await
}

async fn apply_all(cluster: &TestCluster, objects: &[&Value]) -> Result<()> {
    for &object in objects {
        cluster.apply_json(object).await.map_err(|error| {
            let kind = object["kind"].as_str().unwrap_or_default();
            Error::Invalid(format!(
                "cannot set up {kind} {}: {}",
                object["metadata"]["name"],
                explained(&error)
            ))
        })?;
    }
    Ok(())
}

/// Reveals the fields that hold a `resourceVersion`, or the time in a format of their own. Perturbations change
/// both, but another seed alone does not.
async fn shift_time_and_revision(cluster: &TestCluster, seed: u64) -> Result<()> {
    for _ in 0..=seed % MAX_REVISION_SHIFT {
        cluster.store().put("/explore/padding", "x").await.map_err(Error::for_component("store"))?;
    }
    sleep(TIME_SHIFT).await;
    Ok(())
}
