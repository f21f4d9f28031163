//! Records the cluster's Kubernetes version in its store, so that all API servers and backups agree on it.
//!
//! A cluster whose store records no version is at Kubernetes 1.35, which predates this record, so nothing is
//! written for that version.

use kube_api_http::BuildError;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::error::Error;
use kube_store::{PutRequest, RangeRequest, Revision, Store, StoreExt, Swap};

use crate::keys;

const KEY: &str = "/registry/level/version";
/// The version of a cluster that records none.
const UNRECORDED: Level = Level::V1_35;
/// The key that kine writes into every store.
const HEALTH_KEY: &str = "/registry/health";

/// The Kubernetes version that is recorded in a store.
#[derive(Debug)]
pub struct ClusterVersionRecord {
    /// The cluster's version, or `None` if the store holds no cluster yet.
    level: Option<Level>,
    /// The revision that a compare-and-swap of the record expects. The store takes 0 to mean that there is none.
    revision: Revision,
}

impl ClusterVersionRecord {
    /// Reads the record from the store.
    ///
    /// # Errors
    /// Fails if the Kubernetes version recorded in the store is newer than this release supports.
    pub async fn read(store: &dyn Store) -> Result<Self, BuildError> {
        // Check for objects before reading the version: another server that bootstraps a cluster records
        // the version before it creates any.
        let has_cluster = has_objects(store).await?;
        let Some(found) = store.get(KEY).await? else {
            let level = if has_cluster { Some(UNRECORDED) } else { None };
            return Ok(Self { level, revision: 0 });
        };

        let text = String::from_utf8_lossy(&found.value);
        let Ok(level) = text.parse() else {
            return Err(BuildError::IncompatibleData(format!(
                "the cluster is at {text}, and this release serves up to {}; nothing was written. Run a newer release",
                Level::LATEST
            )));
        };
        Ok(Self { level: Some(level), revision: found.mod_revision })
    }

    /// Chooses the Kubernetes version to serve. It is never lower than the cluster's, because writes would
    /// then drop the newer fields.
    pub fn choose(&self, requested: Option<Level>, initial: Level) -> Level {
        match (self.level, requested) {
            (Some(level), Some(requested)) if requested < level => {
                tracing::warn!(
                    "ignoring the emulated version {requested}: the cluster is at {level}, and a level is never lowered"
                );
                level
            }
            (level, requested) => requested.or(level).unwrap_or(initial),
        }
    }

    /// Returns the cluster's version, or `None` if the store holds no cluster yet.
    pub fn level(&self) -> Option<Level> {
        self.level
    }

    /// Checks whether [upgrading](Self::raise) the cluster's recorded Kubernetes version would succeed,
    /// without writing anything.
    ///
    /// # Errors
    /// Fails if the new Kubernetes version would no longer serve some of the stored objects.
    pub async fn check_raise(&self, store: &dyn Store, level: Level) -> Result<(), BuildError> {
        match self.level {
            Some(before) if before < level => ensure_no_removed_kinds_in_use(store, before, level).await,
            _ => Ok(()),
        }
    }

    /// Records `level` as the cluster's Kubernetes version, if it is higher than the current one.
    ///
    /// # Errors
    /// Fails if stored objects would no longer be served, or if another server has concurrently recorded a
    /// different version.
    pub async fn raise(&self, store: &dyn Store, level: Level) -> Result<(), BuildError> {
        let before = self.level.unwrap_or(UNRECORDED);
        if level <= before {
            return Ok(());
        }
        self.check_raise(store, level).await?;

        // Losing the race is fine if the other server recorded the same version.
        let put = store.put_if(PutRequest::new(KEY, level.to_string()), self.revision).await?;
        if matches!(put, Swap::Done(_)) || Self::read(store).await?.level == Some(level) {
            return Ok(());
        }
        let changed = "another server has just changed the level of the cluster: start again";
        Err(BuildError::Startup(Error::Unavailable(changed.into())))
    }
}

async fn ensure_no_removed_kinds_in_use(
    store: &dyn Store,
    before: Level,
    level: Level,
) -> Result<(), BuildError> {
    for kind in Kinds::at(before).iter() {
        if Kinds::at(level).find_any_version(&kind.group, &kind.plural).is_none()
            && has_keys_with_prefix(store, keys::prefix(kind, "")).await?
        {
            return Err(BuildError::IncompatibleData(format!(
                "{level} has no {} {}, and the cluster has some; it stays at {before}. Start it at that level and delete them first",
                kind.api_version(),
                kind.plural
            )));
        }
    }
    Ok(())
}

/// Whether the store holds any object. A server with only its own kinds has no Namespaces to look for.
async fn has_objects(store: &dyn Store) -> kube_store::Result<bool> {
    // Two keys are enough, because at most one of them is kine's.
    let found = store.range(RangeRequest::prefix("/registry/").with_limit(2).keys_only()).await?;
    Ok(found.kvs.iter().any(|kv| kv.key != HEALTH_KEY))
}

async fn has_keys_with_prefix(store: &dyn Store, prefix: bytes::Bytes) -> kube_store::Result<bool> {
    Ok(!store.range(RangeRequest::prefix(prefix).with_limit(1).keys_only()).await?.kvs.is_empty())
}
