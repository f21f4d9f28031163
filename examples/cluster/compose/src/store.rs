//! The limits and the supervision of a cluster's store.

use std::sync::Arc;

use kube_store::{Config, Store};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::TaskSupervisor;

/// The most that a full store still accepts for heartbeats, status updates and deletions. A small machine has less.
pub const RESERVE_BYTES: u64 = 64 << 20;
/// The key prefixes that may still be created when the store is at its quota, because the control plane needs
/// these objects to run: a controller's ServiceAccount at its first request, mirror pods, and Leases. Covers
/// both this API server's key layout and upstream's, which remains in data migrated from an upstream cluster. The
/// last prefix admits the Event that reports the full store.
pub const RESERVE_PREFIXES: [&str; 8] = [
    "/registry/masterleases/",
    "/registry/core/serviceaccounts/kube-system/",
    "/registry/core/pods/kube-system/",
    "/registry/coordination.k8s.io/leases/kube-system/",
    "/registry/serviceaccounts/kube-system/",
    "/registry/pods/kube-system/",
    "/registry/leases/kube-system/",
    "/registry/core/events/default/cluster-health.",
];
const MIN_DISK_RESERVE_BYTES: u64 = 32 << 20;
const MAX_DISK_RESERVE_BYTES: u64 = 128 << 20;

/// Returns the configuration of an `EmbeddedStore` or `MemoryStore` for a cluster. When such a store or its disk is full,
/// the control plane keeps running, and objects can still be deleted. `quota` is in bytes; by default it follows the memory.
pub fn config(quota: Option<u64>) -> Config {
    /// The value of [`Config::quota_bytes`] with which the store derives its quota from the memory.
    const AUTOMATIC_QUOTA: u64 = 0;
    /// The largest share of the quota that the history may have, in eighths.
    const MAX_HISTORY_EIGHTHS: u64 = 5;

    let defaults = Config { quota_bytes: quota.unwrap_or(AUTOMATIC_QUOTA), ..Config::default() };
    // A history that is smaller than the quota does not count against it, so rewrites cannot fill the store.
    let history_limit = defaults.quota() / 8 * MAX_HISTORY_EIGHTHS;
    Config {
        quota_reserve_bytes: RESERVE_BYTES,
        quota_reserve_prefixes: RESERVE_PREFIXES.map(String::from).into(),
        is_marked_for_deletion: has_deletion_timestamp,
        max_history_bytes: defaults.max_history_bytes.min(history_limit),
        disk_reserve_bytes: defaults.quota().clamp(MIN_DISK_RESERVE_BYTES, MAX_DISK_RESERVE_BYTES),
        ..defaults
    }
}

/// Stops all components with the store's error once it has failed for good.
pub fn supervise(store: Arc<dyn Store>, supervisor: &TaskSupervisor) {
    let shutdown = supervisor.shutdown();
    supervisor.spawn("store", async move {
        match shutdown.run_until_cancelled(store.failed()).await {
            Some(error) => Err(error),
            None => Ok(()),
        }
    });
}

/// Whether a stored object is being deleted. A search for the field's name would also find data and annotations, which
/// the object's author can add and remove at will.
fn has_deletion_timestamp(value: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Object {
        metadata: Metadata,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        deletion_timestamp: Option<IgnoredAny>,
    }

    serde_json::from_slice::<Object>(value).is_ok_and(|object| object.metadata.deletion_timestamp.is_some())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kube_store::{Error, MemoryStore, StoreExt, async_trait};

    use super::*;
    use crate::wrap::{StoreWrapper, WrapperAdapter};

    #[derive(Debug, Default)]
    struct FailedStore(MemoryStore);

    #[async_trait]
    impl StoreWrapper for FailedStore {
        fn inner(&self) -> &dyn Store {
            &self.0
        }

        async fn failed(&self) -> Error {
            Error::Corrupt { what: "a segment".into() }
        }
    }

    #[tokio::test]
    async fn store_quota_is_not_filled_by_rewrites() {
        let store = MemoryStore::with_config(config(Some(4 << 20))).unwrap();
        for _ in 0..20 {
            store.put("/registry/core/configmaps/tenant/state", vec![0; 900_000]).await.unwrap();
        }
        assert!(store.status().await.unwrap().bytes < 4 << 20);
    }

    #[test]
    fn store_takes_only_the_metadata_field_for_a_deletion_mark() {
        for (object, expected) in [
            (r#"{"data":{},"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#, true),
            (r#"{"metadata":{"deletionTimestamp":null}}"#, false),
            (r#"{"metadata":{"annotations":{"deletionTimestamp":"x"}}}"#, false),
            (r#"{"data":{"deletionTimestamp":"x"},"metadata":{}}"#, false),
        ] {
            assert_eq!(has_deletion_timestamp(object.as_bytes()), expected, "{object}");
        }
    }

    #[tokio::test]
    async fn store_failure_stops_the_components() {
        let supervisor = TaskSupervisor::default();
        supervise(Arc::new(WrapperAdapter(FailedStore::default())), &supervisor);
        tokio::time::timeout(Duration::from_secs(60), supervisor.shutdown().cancelled()).await.unwrap();
    }
}
