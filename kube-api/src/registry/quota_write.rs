//! Writes an object and the updated ResourceQuota usage of its namespace in one transaction.
//!
//! The transaction compares the revisions of the object, of each charged quota and, for a new object, of its
//! namespace. A conflict on the object is the caller's to resolve. Any other conflict is retried here.

mod extended_resources;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::meta;
use kube_api_storage::keys;
use kube_api_storage::stored::StoredObject;
use kube_store::{
    Compare, DeleteRequest, Op, OpResult, PutRequest, RangeRequest, Revision, StoreExt, Swap, TxnRequest,
};
use serde_json::Value;
use tokio::sync::Mutex;

use super::{ABSENT_REVISION, Registry, ResourceRequestContext, stored_bytes};
use crate::policy::admission::ensure_not_terminating;
use crate::policy::admission::quota::{
    QuotaObjectChange, calculate_usage, charge, check_constraints, is_counted, resources_without_usage,
};

/// The maximum number of attempts when a quota or the namespace changes concurrently.
const MAX_ATTEMPTS: usize = 20;

/// The locks that serialize writes to a namespace with quotas, which avoids repeated conflicts. Each namespace has its
/// own, because a write holds it while it waits for the store, a KMS plugin or a thread.
#[derive(Debug, Default)]
pub(super) struct QuotaLocks(parking_lot::Mutex<HashMap<String, Arc<Mutex<()>>>>);

impl QuotaLocks {
    fn for_namespace(&self, namespace: &str) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        if let Some(lock) = locks.get(namespace) {
            return Arc::clone(lock);
        }

        // Drop the locks that no write uses, so that the map does not grow with each namespace ever seen.
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(namespace.to_owned()).or_default())
    }
}

/// A conditional write of one object.
#[derive(Debug, Clone)]
pub(super) struct ConditionalWrite<'s> {
    /// The object before the write, if any.
    pub(super) old: Option<&'s Value>,
    /// The object after the write, if any.
    pub(super) new: Option<&'s Value>,
    /// The expected `mod_revision`, which is [`ABSENT_REVISION`] if the key must not exist.
    pub(super) expected: Revision,
    pub(super) op: Op,
}

impl ConditionalWrite<'_> {
    pub(super) fn put(put: PutRequest, expected: Revision) -> Self {
        Self { old: None, new: None, expected, op: put.into() }
    }

    pub(super) fn delete(key: Bytes, expected: Revision) -> Self {
        Self { old: None, new: None, expected, op: DeleteRequest::key(key).into() }
    }
}

/// A change that must be charged to the quotas of its namespace.
struct PendingCharge<'s> {
    /// The ResourceQuota kind.
    quota_kind: Arc<Kind>,
    change: QuotaObjectChange<'s>,
}

/// A ResourceQuota with its usage after a change.
struct ChargedQuota {
    key: Bytes,
    /// The revision that the new usage was computed from.
    revision: Revision,
    updated: Bytes,
}

impl Registry {
    /// Writes an object if its revision matches and the namespace's quotas allow it.
    pub(super) async fn write_conditional(
        &self,
        subject: &ResourceRequestContext,
        write: ConditionalWrite<'_>,
    ) -> Result<Swap> {
        let stored = match &write.op {
            Op::Put(put) => Some(put.value.clone()),
            _ => None,
        };
        let swap = self.write_with_quota(subject, write).await?;

        // The next write of this object starts from the cache, perhaps before the store's watch event arrives.
        if let Swap::Done(revision) = swap {
            self.notify_cache_of_write(&subject.kind, subject.key(), revision, stored);
        }
        Ok(swap)
    }

    async fn write_with_quota(
        &self,
        subject: &ResourceRequestContext,
        write: ConditionalWrite<'_>,
    ) -> Result<Swap> {
        let key = subject.key();
        let pending = self.pending_charge(subject, write.old, write.new).await?;
        let _namespace_lock = if pending.is_some() {
            Some(self.quota_locks.for_namespace(&subject.namespace).lock_owned().await)
        } else {
            None
        };

        for attempt in 0..MAX_ATTEMPTS {
            let charged = match &pending {
                Some(pending) => Box::pin(self.charge_quotas(subject, pending, &key)).await?,
                None => Vec::new(),
            };
            let is_retry = attempt > 0;
            let namespace_guard = self.namespace_guard(subject, &write, is_retry).await?;
            if charged.is_empty() && namespace_guard.is_none() {
                return self.swap(&key, &write).await;
            }

            // If the object has the expected revision, the conflict was on a quota or on the namespace.
            let swap = self.swap_with_guards(&key, &write, namespace_guard, charged).await?;
            let is_guard_conflict = match &swap {
                Swap::Conflict(Some(current)) => current.mod_revision == write.expected,
                Swap::Conflict(None) => write.expected == ABSENT_REVISION,
                Swap::Done(_) => false,
            };
            if !is_guard_conflict {
                return Ok(swap);
            }
        }

        tracing::debug!(
            object = %subject.target(),
            namespace = subject.namespace,
            "gave up on a write, because its namespace or a quota keeps changing"
        );
        Err(Error::modified(subject.target()))
    }

    /// Returns a transaction guard on the namespace of a new object. If the namespace were deleted
    /// concurrently, perhaps by another server, a late object would never be cleaned up.
    async fn namespace_guard(
        &self,
        subject: &ResourceRequestContext,
        write: &ConditionalWrite<'_>,
        is_retry: bool,
    ) -> Result<Option<Compare>> {
        let name = subject.namespace.as_str();
        let is_create = write.expected == ABSENT_REVISION;
        if !is_create || name.is_empty() || !subject.kind.is_namespaced() {
            return Ok(None);
        }
        let Some(kind) = self.catalog().resource("", "namespaces") else { return Ok(None) };

        // A stale watch cache may have caused the conflict, so a retry reads from the store.
        let namespace = if is_retry {
            self.lookup("", "namespaces", "", name).await?
        } else {
            self.get_cached("", "namespaces", "", name).await?
        };
        let namespace = namespace.ok_or_else(|| Error::NotFound(Target::new("", "namespaces", name)))?;
        ensure_not_terminating(&namespace, subject.target())?;

        let revision = meta(&namespace, "resourceVersion").parse().unwrap_or_default();
        Ok(Some(Compare::mod_revision_eq(keys::key(&kind, "", name), revision)))
    }

    /// Checks a write against the namespace's quotas without performing it.
    pub(super) async fn check_quota(
        &self,
        subject: &ResourceRequestContext,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Result<()> {
        if let Some(pending) = self.pending_charge(subject, old, new).await? {
            self.charge_quotas(subject, &pending, &subject.key()).await?;
        }
        Ok(())
    }

    /// Returns the change to charge, or `None` if no quota applies and no lock is needed.
    async fn pending_charge<'s>(
        &self,
        subject: &'s ResourceRequestContext,
        old: Option<&'s Value>,
        new: Option<&'s Value>,
    ) -> Result<Option<PendingCharge<'s>>> {
        if old.is_none() && new.is_none() {
            return Ok(None);
        }
        let Some(quota_kind) = self.catalog().resource("", "resourcequotas") else { return Ok(None) };

        // The watch cache decides whether the namespace has quotas. A brand-new quota may thus miss a concurrent
        // write, as if it had been created slightly later.
        self.cache(&quota_kind)?.wait_ready().await?;

        let kind = (subject.kind.group.as_ref(), subject.kind.plural.as_ref());
        let change = QuotaObjectChange { kind, old, new, now: self.config.clock.now() };
        if !self.may_have_quotas(subject) || change.is_quota_neutral() {
            return Ok(None);
        }
        Ok(Some(PendingCharge { quota_kind, change }))
    }

    /// Returns `false` if no ResourceQuota can apply to the object.
    pub(super) fn may_have_quotas(&self, subject: &ResourceRequestContext) -> bool {
        if !self.admission.has_quotas
            || subject.namespace.is_empty()
            || !is_counted((&subject.kind.group, &subject.kind.plural))
        {
            return false;
        }

        let Some(quota_kind) = self.catalog().resource("", "resourcequotas") else { return false };
        let Ok(cache) = self.cache(&quota_kind) else { return false };
        cache.may_contain_prefix(&keys::prefix(&quota_kind, &subject.namespace))
    }

    /// Returns each quota that a change of the object at `key` affects. Fails if a quota forbids the change.
    async fn charge_quotas(
        &self,
        subject: &ResourceRequestContext,
        pending: &PendingCharge<'_>,
        key: &Bytes,
    ) -> Result<Vec<ChargedQuota>> {
        let PendingCharge { quota_kind, change } = pending;
        let quotas = self.store.list(keys::prefix(quota_kind, &subject.namespace)).await?;
        let extended_usage = self.extended_resource_usage(&subject.namespace, change).await?;
        let is_create = change.new.is_some() && change.old.is_none();

        let mut charged = Vec::new();
        let mut first_exceeded = None;
        for kv in quotas.kvs {
            // Skip the quota that is itself being written.
            if kv.key == *key {
                continue;
            }
            let mut quota = match StoredObject::from(kv.clone()).value(quota_kind) {
                Ok(quota) => quota,
                Err(error) => {
                    tracing::debug!(key = ?kv.key, %error, "skipping a ResourceQuota that cannot be decoded");
                    continue;
                }
            };

            // Quota usage that is not computed yet is counted when the first object is created.
            let uncounted = resources_without_usage(&quota, change.kind);
            if is_create && !uncounted.is_empty() {
                let objects = self.objects_in_namespace(subject).await?;
                calculate_usage(&mut quota, &uncounted, change.kind, objects.iter(), change.now);
            }

            match charge(&quota, change, &extended_usage) {
                Ok(Some(updated)) => {
                    let updated = stored_bytes(quota_kind, &updated, "")?;
                    charged.push(ChargedQuota { key: kv.key, revision: kv.mod_revision, updated });
                }
                Ok(None) => {}
                // Status updates are accepted even when they exceed the quota.
                Err(_) if subject.subresource == "status" => {}
                Err(reason) => {
                    // As upstream does, report unmet pod constraints of any quota before an exceeded quota.
                    if check_constraints(&quota, change).is_err() {
                        return Err(Error::forbidden(subject.target(), reason));
                    }
                    first_exceeded.get_or_insert(reason);
                }
            }
        }

        match first_exceeded {
            Some(reason) => Err(Error::forbidden(subject.target(), reason)),
            None => Ok(charged),
        }
    }

    /// Reads the objects of the subject's kind and namespace from the store, except those that cannot be decoded.
    async fn objects_in_namespace(&self, subject: &ResourceRequestContext) -> Result<Vec<Value>> {
        let stored = self.store.list(keys::prefix(&subject.kind, &subject.namespace)).await?;
        Ok(stored.kvs.into_iter().filter_map(|kv| StoredObject::from(kv).value(&subject.kind).ok()).collect())
    }

    /// Performs a write that depends only on the object's own revision.
    async fn swap(&self, key: &Bytes, write: &ConditionalWrite<'_>) -> Result<Swap> {
        let swap = match write.op.clone() {
            Op::Put(put) => self.store.put_if(put, write.expected).await?,
            _ => self.store.delete_if(key.clone(), write.expected).await?,
        };
        Ok(swap)
    }

    /// Performs a write and updates the charged quotas, provided that neither they nor the namespace have changed.
    async fn swap_with_guards(
        &self,
        key: &Bytes,
        write: &ConditionalWrite<'_>,
        namespace_guard: Option<Compare>,
        charged: Vec<ChargedQuota>,
    ) -> Result<Swap> {
        let mut compares = Vec::with_capacity(charged.len() + 2);
        let mut success = Vec::with_capacity(charged.len() + 1);
        success.push(write.op.clone());
        for quota in charged {
            compares.push(Compare::mod_revision_eq(quota.key.clone(), quota.revision));
            success.push(Op::Put(PutRequest::new(quota.key, quota.updated)));
        }
        compares.push(Compare::mod_revision_eq(key.clone(), write.expected));
        if let Some(guard) = namespace_guard {
            compares.push(guard);
        }

        // The store does not say which comparison failed, so a failed transaction reads the object.
        let failure = vec![Op::Range(RangeRequest::key(key.clone()))];
        let mut response = self.store.txn(TxnRequest { compares, success, failure }).await?;
        if response.succeeded {
            return Ok(Swap::Done(response.revision));
        }

        let Some(OpResult::Range(mut range)) = response.results.pop() else {
            return Err(Error::internal("the store's response does not match the requested operation"));
        };
        Ok(Swap::Conflict(range.kvs.pop()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_lock_blocks_only_its_own_namespace() {
        let locks = QuotaLocks::default();
        let _held = locks.for_namespace("tenant").try_lock_owned().unwrap();
        assert!((0..1000).all(|name| locks.for_namespace(&name.to_string()).try_lock().is_ok()));
        assert!(locks.for_namespace("tenant").try_lock().is_err());
        assert_eq!(locks.0.lock().len(), 2);
    }
}
