//! Writes an object and the updated ResourceQuota usage of its namespace in one transaction.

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
    Compare, DeleteRequest, KeyValue, Op, OpResult, PutRequest, RangeRequest, Revision, StoreExt, Swap,
    TxnRequest,
};
use serde_json::Value;
use tokio::sync::Mutex;

use super::{Registry, ResourceRequestContext, stored_bytes};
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
    /// The expected `mod_revision`, or 0 if the key must not exist.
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
        if let Swap::Done(revision) = swap {
            let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
            self.notify_cache_of_write(&subject.kind, key, revision, stored);
        }
        Ok(swap)
    }

    async fn write_with_quota(
        &self,
        subject: &ResourceRequestContext,
        write: ConditionalWrite<'_>,
    ) -> Result<Swap> {
        let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
        let quota_change = self.quota_change(subject, &write).await?;
        let _guard = match &quota_change {
            Some(_) => Some(self.quota_locks.for_namespace(&subject.namespace).lock_owned().await),
            None => None,
        };
        for attempt in 0..MAX_ATTEMPTS {
            let charged = match &quota_change {
                Some((quotas, change)) => Box::pin(self.charge_quotas(subject, quotas, change, &key)).await?,
                None => Vec::new(),
            };
            let namespace_guard = self.namespace_guard(subject, &write, attempt > 0).await?;
            let is_unguarded = charged.is_empty() && namespace_guard.is_none();
            let swap = self.swap_with_guards(&key, &write, namespace_guard, charged).await?;
            let is_guard_conflict = match &swap {
                Swap::Conflict(found) => found.as_ref().map_or(0, |kv| kv.mod_revision) == write.expected,
                Swap::Done(_) => false,
            };
            if is_unguarded || !is_guard_conflict {
                return Ok(swap);
            }
        }
        Err(Error::modified(subject.target()))
    }

    /// Returns a transaction guard on the namespace of a new object. If the namespace were deleted
    /// concurrently, perhaps by another server, a late object would never be cleaned up. The first attempt
    /// reads from the watch cache.
    async fn namespace_guard(
        &self,
        subject: &ResourceRequestContext,
        write: &ConditionalWrite<'_>,
        is_retry: bool,
    ) -> Result<Option<Compare>> {
        let name = subject.namespace.as_str();
        if write.expected != 0 || name.is_empty() || !subject.kind.is_namespaced() {
            return Ok(None);
        }
        let Some(kind) = self.catalog().resource("", "namespaces") else { return Ok(None) };
        let found = match is_retry {
            false => self.get_cached("", "namespaces", "", name).await?,
            true => self.lookup("", "namespaces", "", name).await?,
        };
        let namespace = found.ok_or_else(|| Error::NotFound(Target::new("", "namespaces", name)))?;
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
        let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
        let write = ConditionalWrite { old, new, ..ConditionalWrite::delete(key.clone(), 0) };
        match self.quota_change(subject, &write).await? {
            Some((quotas, change)) => self.charge_quotas(subject, &quotas, &change, &key).await.map(drop),
            None => Ok(()),
        }
    }

    /// Returns the ResourceQuota kind and the change to charge, or `None` if no quota applies and no lock is
    /// needed. The watch cache decides whether the namespace has quotas. A brand-new quota may thus miss a
    /// concurrent write, as if it had been created slightly later.
    async fn quota_change<'s>(
        &self,
        subject: &'s ResourceRequestContext,
        write: &ConditionalWrite<'s>,
    ) -> Result<Option<(Arc<Kind>, QuotaObjectChange<'s>)>> {
        let quotas = write.old.or(write.new).and_then(|_| self.catalog().resource("", "resourcequotas"));
        let Some(quotas) = quotas else { return Ok(None) };
        self.cache(&quotas)?.wait_ready().await?;
        let kind = (subject.kind.group.as_ref(), subject.kind.plural.as_ref());
        let change = QuotaObjectChange { kind, old: write.old, new: write.new, now: self.config.clock.now() };
        Ok((self.may_have_quotas(subject) && !change.is_quota_neutral()).then_some((quotas, change)))
    }

    /// Returns `false` if no ResourceQuota can apply to the object.
    pub(super) fn may_have_quotas(&self, subject: &ResourceRequestContext) -> bool {
        if !self.admission.has_quotas
            || subject.namespace.is_empty()
            || !is_counted((&subject.kind.group, &subject.kind.plural))
        {
            return false;
        }
        let Some(quotas) = self.catalog().resource("", "resourcequotas") else { return false };
        self.cache(&quotas)
            .is_ok_and(|cache| cache.may_contain_prefix(&keys::prefix(&quotas, &subject.namespace)))
    }

    /// Returns each quota that a change affects, as stored and with its updated usage.
    async fn charge_quotas(
        &self,
        subject: &ResourceRequestContext,
        kind: &Kind,
        change: &QuotaObjectChange<'_>,
        key: &Bytes,
    ) -> Result<Vec<(KeyValue, Bytes)>> {
        let stored = self.store.list(keys::prefix(kind, &subject.namespace)).await?;
        let extra = self.extended_resource_usage(&subject.namespace, change).await?;
        let mut charged = Vec::new();
        let mut exceeded = None;
        // Skip the quota that is itself being written.
        for found in stored.kvs.into_iter().filter(|found| found.key != *key) {
            let Ok(mut quota) = StoredObject::from(found.clone()).value(kind) else { continue };
            let names = resources_without_usage(&quota, change.kind);
            // Quota usage that is not computed yet is counted when the first object is created.
            if !names.is_empty() && change.new.is_some() && change.old.is_none() {
                let objects = self.store.list(keys::prefix(&subject.kind, &subject.namespace)).await?;
                let objects =
                    objects.kvs.into_iter().filter_map(|kv| StoredObject::from(kv).value(&subject.kind).ok());
                let objects: Vec<Value> = objects.collect();
                calculate_usage(&mut quota, &names, change.kind, objects.iter(), change.now);
            }
            match charge(&quota, change, &extra) {
                Ok(Some(after)) => charged.push((found, stored_bytes(kind, &after, "")?)),
                Ok(None) => {}
                // Status updates are accepted even when they exceed the quota.
                Err(_) if subject.subresource == "status" => {}
                // As upstream does, report unmet pod constraints of any quota before an exceeded quota.
                Err(reason) if check_constraints(&quota, change).is_ok() => {
                    _ = exceeded.get_or_insert(reason)
                }
                Err(reason) => return Err(Error::forbidden(subject.target(), reason)),
            }
        }
        exceeded.map_or(Ok(charged), |reason| Err(Error::forbidden(subject.target(), reason)))
    }

    async fn swap_with_guards(
        &self,
        key: &Bytes,
        write: &ConditionalWrite<'_>,
        namespace_guard: Option<Compare>,
        charged: Vec<(KeyValue, Bytes)>,
    ) -> Result<Swap> {
        if charged.is_empty() && namespace_guard.is_none() {
            return Ok(match write.op.clone() {
                Op::Put(put) => self.store.put_if(put, write.expected).await?,
                _ => self.store.delete_if(key.clone(), write.expected).await?,
            });
        }
        let compares = charged.iter().map(|(before, _)| (before.key.clone(), before.mod_revision));
        let compares = compares.chain([(key.clone(), write.expected)]);
        let compares = compares.map(|(key, revision)| Compare::mod_revision_eq(key, revision));
        let compares = compares.chain(namespace_guard).collect();
        let puts = charged.into_iter().map(|(before, after)| Op::Put(PutRequest::new(before.key, after)));
        let success = std::iter::once(write.op.clone()).chain(puts).collect();
        let failure = vec![Op::Range(RangeRequest::key(key.clone()))];
        let mut response = self.store.txn(TxnRequest { compares, success, failure }).await?;
        Ok(match response.results.pop() {
            _ if response.succeeded => Swap::Done(response.revision),
            Some(OpResult::Range(mut range)) => Swap::Conflict(range.kvs.pop()),
            _ => return Err(Error::internal("the store's response does not match the requested operation")),
        })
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
