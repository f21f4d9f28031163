//! The last step of every write: stores the admitted object, unless a concurrent write came first.

use bytes::Bytes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object;
use kube_api_storage::stored::StoredObject;
use kube_store::{PutRequest, Revision, Swap};
use serde_json::Value;

use super::graceful::is_ready_for_removal;
use super::quota_write::ConditionalWrite;
use super::readable::check_encoded;
use super::{ABSENT_REVISION, Registry, ResourceRequestContext, WriteResult};

/// The lease ID of an object that does not expire.
const NO_LEASE: i64 = 0;

/// A write that has passed validation and admission.
#[derive(Debug)]
pub(super) struct AdmittedWrite<'d> {
    /// The stored object that the write replaces, or `None` for a create.
    pub(super) stored: Option<&'d StoredObject>,
    /// The decoded old object. Also `None` if the change cannot affect quotas or Service allocations.
    pub(super) old: Option<Value>,
    pub(super) new: Value,
    /// The `managedFields` as JSON text.
    pub(super) managed_fields: &'d str,
    pub(super) dry_run: bool,
}

/// The decoded objects before and after a write, if quotas or Service allocations need them.
#[derive(Debug, Default)]
struct DecodedChange {
    old: Option<Value>,
    new: Option<Value>,
}

/// The effect that a write would have if it were performed.
#[derive(Debug, Clone, Copy)]
enum DryRunOutcome {
    /// A concurrent write came first.
    Conflict,
    Create,
    /// The write would replace the object that is stored at this revision.
    Update(Revision),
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

        // The store gets the storage version, and the client the version that it asked for.
        let bytes = self.stored_bytes(kind, &new, managed_fields).await?;
        let mut response = if kind.is_storage_version() {
            bytes.clone()
        } else {
            object::encode_with_managed_fields(&new, managed_fields)?
        };

        // The limits do not apply to a finalized object, because it is deleted and not stored.
        let is_finalized = stored.is_some() && is_ready_for_removal(kind, &new);
        if !is_finalized {
            check_encoded(&bytes, stored)?;
            self.check_namespace_limit(subject, stored, &bytes)?;
            if !kind.is_storage_version() {
                check_encoded(&response, stored)?;
            }
        }

        // Without its old object, an update would be charged to the quotas like a create.
        let new = if old.is_some() || stored.is_none() { Some(new) } else { None };
        let change = self.retain_if_needed(subject, DecodedChange { old, new });

        // An update started from a defaulted object, so its stored bytes can be returned unchanged. A new
        // object's status still needs defaulting.
        let needs_read_back = stored.is_none() || !kind.is_storage_version();

        // An update that changes nothing keeps its resourceVersion, and watchers get no event.
        let is_unchanged =
            stored.is_some_and(|stored| object::eq_ignoring_field_order(&stored.bytes, &bytes));
        if dry_run || (is_unchanged && !self.needs_reencryption(subject).await?) {
            let outcome = Box::pin(self.dry_run_write(subject, stored, change)).await?;
            if needs_read_back {
                response = self.as_read_back(kind, bytes, None).await.unwrap_or(response);
            }
            return Ok(match outcome {
                DryRunOutcome::Conflict => None,
                DryRunOutcome::Create => Some(WriteResult::unversioned(response)),
                DryRunOutcome::Update(revision) => Some(WriteResult::new(response, revision)),
            });
        }

        if is_finalized && let Some(stored) = stored {
            let revision = Box::pin(self.remove_finalized(subject, stored, change)).await?;
            return Ok(revision.map(|revision| WriteResult::new(response, revision)));
        }

        let Some((bytes, revision)) = self.put(subject, stored, bytes, change).await? else {
            return Ok(None);
        };
        if !needs_read_back {
            return Ok(Some(WriteResult::new(bytes, revision)));
        }
        let response = self.as_read_back(kind, bytes, Some(revision)).await.unwrap_or(response);
        Ok(Some(WriteResult::new(response, revision)))
    }

    /// Keeps the decoded objects only if quotas or Service allocations need them, and otherwise drops them
    /// before the store is awaited. A decoded object is ten times the size of its JSON, so those of all
    /// pending writes would thrash the CPU caches.
    pub(super) fn retain_if_needed<T: Default>(&self, subject: &ResourceRequestContext, objects: T) -> T {
        let is_needed =
            subject.kind.rules.lifecycle().allocates_ips_and_ports || self.may_have_quotas(subject);
        if is_needed { objects } else { T::default() }
    }

    /// Checks a write without performing it.
    async fn dry_run_write(
        &self,
        subject: &ResourceRequestContext,
        stored: Option<&StoredObject>,
        change: DecodedChange,
    ) -> Result<DryRunOutcome> {
        // No transaction compares revisions here, so a read has to find the conflict.
        let has_conflict = match stored {
            Some(stored) => self.is_outdated(subject, stored).await?,
            None => self.find(&subject.kind, &subject.namespace, &subject.name).await?.is_some(),
        };
        if has_conflict {
            return Ok(DryRunOutcome::Conflict);
        }

        self.check_quota(subject, change.old.as_ref(), change.new.as_ref()).await?;
        match stored {
            Some(stored) => Ok(DryRunOutcome::Update(stored.revision)),
            None => Ok(DryRunOutcome::Create),
        }
    }

    /// Deletes an object whose last finalizer an update removes. Returns `None` on a conflict.
    async fn remove_finalized(
        &self,
        subject: &ResourceRequestContext,
        stored: &StoredObject,
        change: DecodedChange,
    ) -> Result<Option<Revision>> {
        let Some(revision) = self.remove(subject, stored, change.old).await? else { return Ok(None) };

        // The object was deleted instead of updated, so also release the ClusterIPs and NodePorts that the
        // update allocated.
        if let Some(new) = &change.new {
            self.release(subject, new, None).await;
        }
        Ok(Some(revision))
    }

    /// Deletes an object from the store. Returns the revision of the deletion, or `None` on a conflict.
    pub(super) async fn remove(
        &self,
        subject: &ResourceRequestContext,
        stored: &StoredObject,
        old: Option<Value>,
    ) -> Result<Option<Revision>> {
        let write = ConditionalWrite {
            old: old.as_ref(),
            ..ConditionalWrite::delete(subject.key(), stored.revision)
        };
        let Swap::Done(revision) = self.write_conditional(subject, write).await? else { return Ok(None) };

        if let Some(old) = &old {
            self.release(subject, old, None).await;
        }
        Ok(Some(revision))
    }

    /// Stores an object. Returns the stored bytes and their revision, or `None` on a conflict.
    async fn put(
        &self,
        subject: &ResourceRequestContext,
        stored: Option<&StoredObject>,
        mut bytes: Bytes,
        change: DecodedChange,
    ) -> Result<Option<(Bytes, Revision)>> {
        let expected_revision = stored.map_or(ABSENT_REVISION, |stored| stored.revision);
        let lease = match stored {
            Some(stored) => stored.lease,
            None if subject.kind.rules.lifecycle().expires => self.event_lease().await?,
            None => NO_LEASE,
        };

        let old = change.old.as_ref();
        let new = change.new.as_ref();
        let revision = loop {
            let put = PutRequest::new(subject.key(), bytes.clone()).with_lease(lease);
            let write = ConditionalWrite { old, new, ..ConditionalWrite::put(put, expected_revision) };
            match self.write_conditional(subject, write).await {
                Ok(Swap::Done(revision)) => break revision,
                Ok(Swap::Conflict(_)) => return Ok(None),
                Err(error @ Error::Unstorable(_)) => {
                    // The object may fit without its `managedFields`. They can be stripped only once, so the
                    // loop ends after the second attempt.
                    let Some(stripped) = without_managed_fields(&bytes) else { return Err(error) };
                    tracing::debug!(
                        object = %subject.target(),
                        "the object is too large for the store, retrying without its managedFields"
                    );
                    bytes = stripped;
                }
                Err(error) => return Err(error),
            }
        };

        // A Service gives up a ClusterIP or NodePort only once the stored object no longer has it.
        if let Some(old) = old {
            self.release(subject, old, new).await;
        }
        Ok(Some((bytes, revision)))
    }

    /// Whether the object must be re-encrypted, which forces a write even if it is unchanged.
    async fn needs_reencryption(&self, subject: &ResourceRequestContext) -> Result<bool> {
        let Some(store) = &self.encrypted else { return Ok(false) };
        Ok(store.is_stale(&subject.key()).await?)
    }
}

/// Strips `managedFields` from an object that is too large to store. Returns `None` if it has none, or has an
/// `Apply` entry, whose ownership must not be lost.
fn without_managed_fields(stored: &[u8]) -> Option<Bytes> {
    let (rest, managed_fields) = object::split_managed_fields(stored)?;
    if managed_fields.contains("\"operation\":\"Apply\"") {
        return None;
    }
    Some(rest.into())
}
