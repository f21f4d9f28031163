//! The last step of every write: stores the admitted object, unless a concurrent write came first.

use bytes::Bytes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object;
use kube_api_storage::keys;
use kube_api_storage::stored::StoredObject;
use kube_store::{PutRequest, Revision, Swap};
use serde_json::Value;

use super::graceful::is_ready_for_removal;
use super::quota_write::ConditionalWrite;
use super::readable::check_encoded;
use super::{Registry, ResourceRequestContext, WriteResult};

/// A write that has passed validation and admission.
#[derive(Debug)]
pub(super) struct AdmittedWrite<'d> {
    /// The stored object that the write replaces.
    pub(super) stored: Option<&'d StoredObject>,
    /// The decoded old object. Also `None` if the change cannot affect quotas or Service allocations.
    pub(super) old: Option<Value>,
    pub(super) new: Value,
    /// The `managedFields` as JSON text.
    pub(super) managed_fields: &'d str,
    pub(super) dry_run: bool,
}

impl Registry {
    /// Stores the object if it changed, or deletes it if its last finalizer was removed. Returns `None` on a
    /// write conflict.
    pub(super) async fn commit(
        &self,
        subject: &ResourceRequestContext,
        admitted: AdmittedWrite<'_>,
    ) -> Result<Option<WriteResult>> {
        let AdmittedWrite { stored, old, new, managed_fields, dry_run } = admitted;
        let kind = &subject.kind;
        let bytes = self.stored_bytes(kind, &new, managed_fields).await?;
        let response = if kind.is_storage_version() {
            bytes.clone()
        } else {
            object::encode_with_managed_fields(&new, managed_fields)?
        };

        let finalized = stored.filter(|_| is_ready_for_removal(kind, &new));
        if finalized.is_none() {
            check_encoded(&bytes, stored)?;
            self.check_namespace_limit(subject, stored, &bytes)?;
            if !kind.is_storage_version() {
                check_encoded(&response, stored)?;
            }
        }

        let new = if old.is_some() || stored.is_none() { Some(new) } else { None };
        let [old, new] = self.retain_if_needed(subject, [old, new]);

        let is_unchanged =
            stored.is_some_and(|stored| object::eq_ignoring_field_order(&stored.bytes, &bytes));
        if dry_run || (is_unchanged && !self.needs_reencryption(subject).await?) {
            let revision = Box::pin(self.dry_run_write(subject, stored, [old, new])).await?;
            let response = if stored.is_none() || !kind.is_storage_version() {
                self.as_read_back(kind, bytes, 0).await.unwrap_or(response)
            } else {
                response
            };
            return Ok(revision.map(|revision| WriteResult::new(response, revision)));
        }

        if let Some(stored) = finalized {
            let revision = Box::pin(self.remove(subject, stored, old)).await?;
            // The object was deleted instead of updated, so also release the ClusterIPs and NodePorts that
            // the update allocated.
            if let (Some(_), Some(new)) = (revision, &new) {
                self.release(subject, new, None).await;
            }
            return Ok(revision.map(|revision| WriteResult::new(response, revision)));
        }

        let Some((bytes, revision)) = self.put(subject, stored, bytes, [old, new]).await? else {
            return Ok(None);
        };

        // An update started from a defaulted object, so its stored bytes can be returned unchanged. A new
        // object's status still needs defaulting.
        if kind.is_storage_version() && stored.is_some() {
            return Ok(Some(WriteResult::new(bytes, revision)));
        }
        let response = self.as_read_back(kind, bytes, revision).await.unwrap_or(response);
        Ok(Some(WriteResult::new(response, revision)))
    }

    /// Keeps the decoded objects only if quotas or Service allocations need them, and otherwise drops them
    /// before the store is awaited. A decoded object is ten times the size of its JSON, so those of all
    /// pending writes would thrash the CPU caches.
    pub(super) fn retain_if_needed<T: Default>(&self, subject: &ResourceRequestContext, values: T) -> T {
        let is_needed =
            subject.kind.rules.lifecycle().allocates_ips_and_ports || self.may_have_quotas(subject);
        if is_needed { values } else { T::default() }
    }

    /// Checks a write without performing it. Returns the object's unchanged revision, or `None` on a conflict.
    async fn dry_run_write(
        &self,
        subject: &ResourceRequestContext,
        stored: Option<&StoredObject>,
        [old, new]: [Option<Value>; 2],
    ) -> Result<Option<Revision>> {
        let has_conflict = match stored {
            Some(stored) => self.is_outdated(subject, stored).await?,
            None => self.find(&subject.kind, &subject.namespace, &subject.name).await?.is_some(),
        };
        if has_conflict {
            return Ok(None);
        }
        self.check_quota(subject, old.as_ref(), new.as_ref()).await?;
        Ok(Some(stored.map_or(0, |stored| stored.revision)))
    }

    /// Deletes an object from the store.
    pub(super) async fn remove(
        &self,
        subject: &ResourceRequestContext,
        stored: &StoredObject,
        old: Option<Value>,
    ) -> Result<Option<Revision>> {
        let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
        let step = ConditionalWrite { old: old.as_ref(), ..ConditionalWrite::delete(key, stored.revision) };
        let Swap::Done(revision) = self.write_conditional(subject, step).await? else { return Ok(None) };
        if let Some(old) = &old {
            self.release(subject, old, None).await;
        }
        Ok(Some(revision))
    }

    /// Stores an object and returns the stored bytes and revision.
    async fn put(
        &self,
        subject: &ResourceRequestContext,
        stored: Option<&StoredObject>,
        mut bytes: Bytes,
        [old, new]: [Option<Value>; 2],
    ) -> Result<Option<(Bytes, Revision)>> {
        let (expected, lease) = match stored {
            Some(stored) => (stored.revision, stored.lease),
            None if subject.kind.rules.lifecycle().expires => (0, self.event_lease().await?),
            None => (0, 0),
        };

        let old = old.as_ref();
        let new = new.as_ref();
        let revision = loop {
            let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
            let put = PutRequest::new(key, bytes.clone()).with_lease(lease);
            let write = ConditionalWrite { old, new, ..ConditionalWrite::put(put, expected) };
            match self.write_conditional(subject, write).await {
                Ok(Swap::Done(revision)) => break revision,
                Ok(Swap::Conflict(_)) => return Ok(None),
                Err(error @ Error::Unstorable(_)) => bytes = without_managed_fields(&bytes).ok_or(error)?,
                Err(error) => return Err(error),
            }
        };

        if let Some(old) = old {
            self.release(subject, old, new).await;
        }
        Ok(Some((bytes, revision)))
    }

    /// Whether the object must be re-encrypted, which forces a write even if it is unchanged.
    async fn needs_reencryption(&self, subject: &ResourceRequestContext) -> Result<bool> {
        let Some(store) = &self.encrypted else { return Ok(false) };
        Ok(store.is_stale(&keys::key(&subject.kind, &subject.namespace, &subject.name)).await?)
    }
}

/// Strips `managedFields` from an object that is too large to store. Returns `None` if it has an `Apply`
/// entry, whose ownership must not be lost.
fn without_managed_fields(stored: &[u8]) -> Option<Bytes> {
    let (rest, managed_fields) = object::split_managed_fields(stored)?;
    (!managed_fields.contains("\"operation\":\"Apply\"")).then(|| rest.into())
}
