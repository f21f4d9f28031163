//! The level of a cluster lies in its store, so that all its servers and its backups agree on it.
//!
//! A cluster without a record is at 1.35, as all were before there were levels; so at that level nothing is written.

use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_store::{PutRequest, RangeRequest, Revision, Store, StoreExt, Swap};

use crate::keys;

const KEY: &str = "/registry/level/version";

/// What a store says of its level.
#[derive(Debug)]
pub struct Record {
    /// `None`: the store holds no cluster yet.
    level: Option<Level>,
    revision: Revision,
}

impl Record {
    /// # Errors
    /// If the level is one that only a newer release has.
    pub async fn read(store: &dyn Store) -> Result<Self> {
        // In this order: another server that starts a new cluster writes the record first.
        let is_used = holds(store, "/registry/core/namespaces/".into()).await?;
        let Some(found) = store.get(KEY).await? else {
            return Ok(Self { level: is_used.then(Level::default), revision: 0 });
        };
        let text = String::from_utf8_lossy(&found.value);
        let newer = |_| {
            Error::Unavailable(format!(
                "the cluster is at {text}, and this release serves up to {}; nothing was written. Run a newer release",
                Level::LATEST
            ))
        };
        Ok(Self { level: Some(text.parse().map_err(newer)?), revision: found.mod_revision })
    }

    /// The level to serve: never a lower one than the cluster has, whose fields would be dropped by the next write.
    pub fn choose(&self, asked: Option<Level>, initial: Level) -> Level {
        match (self.level, asked) {
            (Some(level), Some(asked)) if asked < level => {
                tracing::warn!(
                    "ignoring the emulated version {asked}: the cluster is at {level}, and a level is never lowered"
                );
                level
            }
            (level, asked) => asked.or(level).unwrap_or(initial),
        }
    }

    /// The cluster's level; `None` if the store holds no cluster yet.
    pub fn level(&self) -> Option<Level> {
        self.level
    }

    /// Checks a [raise](Self::raise), and writes nothing.
    ///
    /// # Errors
    /// If objects would no longer be served.
    pub async fn check_raise(&self, store: &dyn Store, level: Level) -> Result<()> {
        match self.level {
            Some(before) if before < level => refuse_losses(store, before, level).await,
            _ => Ok(()),
        }
    }

    /// Makes `level` that of the cluster.
    ///
    /// # Errors
    /// If objects would no longer be served, or another server has chosen another level meanwhile.
    pub async fn raise(&self, store: &dyn Store, level: Level) -> Result<()> {
        let before = self.level.unwrap_or_default();
        if level <= before {
            return Ok(());
        }
        self.check_raise(store, level).await?;
        let put = store.put_if(PutRequest::new(KEY, level.to_string()), self.revision).await?;
        if matches!(put, Swap::Done(_)) || Self::read(store).await?.level == Some(level) {
            return Ok(());
        }
        Err(Error::Unavailable(
            "another server has just changed the level of the cluster: start again".into(),
        ))
    }
}

async fn refuse_losses(store: &dyn Store, before: Level, level: Level) -> Result<()> {
    for kind in Kinds::at(before).iter() {
        if Kinds::at(level).first(&kind.group, &kind.plural).is_none()
            && holds(store, keys::prefix(kind, "")).await?
        {
            return Err(Error::Unavailable(format!(
                "{level} has no {} {}, and the cluster has some; it stays at {before}. Start it at that level and delete them first",
                kind.api_version(),
                kind.plural
            )));
        }
    }
    Ok(())
}

async fn holds(store: &dyn Store, prefix: bytes::Bytes) -> Result<bool> {
    Ok(!store.range(RangeRequest::prefix(prefix).with_limit(1).keys_only()).await?.kvs.is_empty())
}
