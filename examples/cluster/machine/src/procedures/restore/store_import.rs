//! Copies a backup's objects into a custom store, which carries a marker key until the restore is complete.

use std::collections::HashMap;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_store::{
    Compare, DeleteRequest, Error, InvalidRequest, KeyRange, KeyValue, LeaseRequest, LeaseResponse, Op,
    Precondition, PutRequest, RangeRequest, Revision, Store, StoreExt, TxnRequest,
};

use crate::state::shared_store::CONTROL_PLANE_KEY;
use crate::state::store::RESTORE_MARKER_KEY;

/// The limits of one transaction, below etcd's defaults. A larger object is written alone.
const BATCH_KEYS: usize = 100;
const BATCH_BYTES: usize = 1 << 20;
/// The lease ID of a key that has none.
const NO_LEASE: i64 = 0;

/// A store that this restore has marked.
pub(super) struct StoreImport {
    store: Arc<dyn Store>,
    /// The marker's revision. Every write depends on it, so a later restore fences off this one.
    marker: Revision,
    /// The ID of each of the backup's leases in the store. A shared store may already use the original IDs.
    leases: HashMap<i64, i64>,
}

impl StoreImport {
    /// Marks an empty store, or takes over from an interrupted restore.
    pub(super) async fn begin(store: Arc<dyn Store>) -> Result<Self, Failure> {
        let is_empty = Compare { range: KeyRange::All, ..Compare::absent(RESTORE_MARKER_KEY) };
        for condition in [Compare::exists(RESTORE_MARKER_KEY), is_empty] {
            let mark = TxnRequest::of([PutRequest::new(RESTORE_MARKER_KEY, "{}").into()]);
            let response = store.txn(mark.when(condition)).await?;
            if response.succeeded {
                return Ok(Self { store, marker: response.revision, leases: HashMap::new() });
            }
        }

        Err("this program's own store is no longer empty: stop every machine that uses it".into())
    }

    /// Replaces the keys with those of `source`, at higher revisions if the store can raise its own.
    pub(super) async fn copy_from(&mut self, source: &dyn Store) -> Result<(), Failure> {
        self.clear().await?;
        let revision = source.revision().await?;
        if let Some(maintenance) = self.store.maintenance()
            && maintenance.can_raise_revision()
        {
            maintenance.raise_revision(revision).await?;
        }

        let mut after = None;
        loop {
            let page = source.list_page("", after, BATCH_KEYS, None).await?;
            after = page.kvs.last().map(|kv| kv.key.clone());
            self.copy_page(source, page.kvs).await?;

            if !page.more {
                // No client may read or watch from a revision at which the store was half filled.
                return self.compact().await;
            }
        }
    }

    /// Removes the marker, which lets machines start.
    pub(super) async fn finish(&self) -> Result<(), Failure> {
        Ok(self.commit(vec![DeleteRequest::key(RESTORE_MARKER_KEY).into()]).await?)
    }

    /// Deletes the keys of an interrupted restore, which may be from another backup, and frees their space.
    async fn clear(&self) -> Result<(), Failure> {
        let mut has_deleted = false;
        loop {
            let mut page =
                self.store.range(RangeRequest::default().keys_only().with_limit(BATCH_KEYS)).await?;
            page.kvs.retain(|kv| kv.key != RESTORE_MARKER_KEY);
            if page.kvs.is_empty() {
                return if has_deleted { self.compact().await } else { Ok(()) };
            }

            let deletes: Vec<Op> = page.kvs.into_iter().map(|kv| DeleteRequest::key(kv.key).into()).collect();
            self.write(deletes).await?;
            has_deleted = true;
        }
    }

    async fn copy_page(&mut self, source: &dyn Store, page: Vec<KeyValue>) -> Result<(), Failure> {
        let mut batch = Vec::new();
        let mut bytes = 0;

        // Without this key, former control plane nodes do not start on the restored store.
        for kv in page.into_iter().filter(|kv| kv.key != CONTROL_PLANE_KEY) {
            let Some(lease) = self.copy_lease(source, kv.lease).await? else { continue };
            if bytes + kv.bytes() > BATCH_BYTES {
                self.write(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }

            bytes += kv.bytes();
            batch.push(PutRequest::new(kv.key, kv.value).with_lease(lease).into());
        }

        self.write(batch).await
    }

    /// Returns the store's ID for a lease of `source`, or `None` if the lease has expired.
    async fn copy_lease(&mut self, source: &dyn Store, id: i64) -> Result<Option<i64>, Failure> {
        if id == NO_LEASE {
            return Ok(Some(NO_LEASE));
        }
        if let Some(copy) = self.leases.get(&id) {
            return Ok(Some(*copy));
        }

        let ttl = match source.lease(LeaseRequest::TimeToLive { id }).await {
            Ok(LeaseResponse::TimeToLive { granted, .. }) => granted,
            Ok(other) => return Err(format!("unexpected response to a lease request: {other:?}").into()),
            Err(Error::Precondition(Precondition::LeaseNotFound(_))) => return Ok(None),
            Err(error) => return Err(error.into()),
        };

        // The ID 0 lets the store choose a free one.
        let granted = self.store.lease(LeaseRequest::Grant { id: 0, ttl }).await?;
        let LeaseResponse::Granted { id: copy, .. } = granted else {
            return Err("the store did not grant a lease".into());
        };

        self.leases.insert(id, copy);
        Ok(Some(copy))
    }

    /// Writes a batch, key by key if the store has lower limits or one of the leases has expired.
    async fn write(&self, batch: Vec<Op>) -> Result<(), Failure> {
        match self.commit(batch.clone()).await {
            Err(
                Error::Invalid(InvalidRequest::TooManyOps { .. } | InvalidRequest::TooLarge { .. })
                | Error::Precondition(Precondition::LeaseNotFound(_)),
            ) => {}
            written => return Ok(written?),
        }

        for op in batch {
            match self.commit(vec![op]).await {
                // The key has expired with its lease.
                Err(Error::Precondition(Precondition::LeaseNotFound(_))) => {}
                written => written?,
            }
        }
        Ok(())
    }

    async fn commit(&self, ops: Vec<Op>) -> kube_store::Result<()> {
        let txn = TxnRequest::of(ops).when(Compare::mod_revision_eq(RESTORE_MARKER_KEY, self.marker));
        let response = self.store.txn(txn).await?;
        if !response.succeeded {
            return Err(Error::Unavailable { reason: "another restore has taken over".into() });
        }
        Ok(())
    }

    /// Compacts the whole store. Revisions are global, so this includes other tenants under other prefixes.
    async fn compact(&self) -> Result<(), Failure> {
        let revision = self.store.revision().await?;
        match self.store.compact(revision).await {
            Ok(()) | Err(Error::Compacted { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
