//! Writes that count: an object and what the quotas of its namespace say after it are written together, or not at all.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::meta;
use kube_api_storage::keys;
use kube_api_storage::stored::Stored;
use kube_store::{
    Compare, DeleteRequest, KeyValue, Op, OpResult, PutRequest, RangeRequest, Revision, StoreExt, Swap,
    TxnRequest,
};
use serde_json::Value;
use tokio::sync::Mutex;

use super::{Registry, Subject, stored_bytes};
use crate::policy::admission::quota::{Change, charge, constraints, count, is_counted, uncounted};
use crate::policy::admission::stays;

/// How often a write is tried again when a quota or the namespace changed meanwhile.
const ATTEMPTS: usize = 20;
/// Namespaces share this many turns.
const TURNS: usize = 64;

/// Whoever writes into a namespace with quotas waits for those who came before, instead of trying again and again.
#[derive(Debug)]
pub(super) struct Turns([Mutex<()>; TURNS]);

impl Default for Turns {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::default()))
    }
}

impl Turns {
    fn of(&self, namespace: &str) -> &Mutex<()> {
        let hash = namespace.bytes().fold(5381_usize, |hash, byte| hash.wrapping_mul(33) ^ usize::from(byte));
        &self.0[hash % TURNS]
    }
}

/// A write of one object.
#[derive(Debug, Clone)]
pub(super) struct Step<'s> {
    /// What was stored before; `None`: nothing.
    pub(super) old: Option<&'s Value>,
    /// What is stored after; `None`: nothing.
    pub(super) new: Option<&'s Value>,
    /// The revision at which it was last changed; 0: there is none.
    pub(super) expected: Revision,
    pub(super) op: Op,
}

impl Step<'_> {
    pub(super) fn put(put: PutRequest, expected: Revision) -> Self {
        Self { old: None, new: None, expected, op: put.into() }
    }

    pub(super) fn delete(key: Bytes, expected: Revision) -> Self {
        Self { old: None, new: None, expected, op: DeleteRequest::key(key).into() }
    }
}

impl Registry {
    /// Writes an object, if it is as expected and its namespace has room for it.
    pub(super) async fn write(&self, subject: &Subject, step: Step<'_>) -> Result<Swap> {
        let stored = match &step.op {
            Op::Put(put) => Some(put.value.clone()),
            _ => None,
        };
        let swap = self.write_counted(subject, step).await?;
        if let Swap::Done(revision) = swap {
            let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
            self.wrote(&subject.kind, key, revision, stored);
        }
        Ok(swap)
    }

    async fn write_counted(&self, subject: &Subject, step: Step<'_>) -> Result<Swap> {
        let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
        let counted = self.quotas(subject, &step).await?;
        let _turn = match &counted {
            Some(_) => Some(self.turns.of(&subject.namespace).lock().await),
            None => None,
        };
        for attempt in 0..ATTEMPTS {
            let charged = match &counted {
                Some((quotas, change)) => Box::pin(self.charged(subject, quotas, change, &key)).await?,
                None => Vec::new(),
            };
            let home = self.home(subject, &step, attempt > 0).await?;
            let is_alone = charged.is_empty() && home.is_none();
            let swap = self.swap(&key, &step, home, charged).await?;
            let is_other = match &swap {
                Swap::Conflict(found) => found.as_ref().map_or(0, |kv| kv.mod_revision) == step.expected,
                Swap::Done(_) => false,
            };
            if is_alone || !is_other {
                return Ok(swap);
            }
        }
        Err(Error::modified(subject.target()))
    }

    /// The namespace as it has to be when a new object is stored in it: if it ended meanwhile, perhaps by another server, nobody would ever
    /// delete what comes late. The first look is into the cache.
    async fn home(&self, subject: &Subject, step: &Step<'_>, again: bool) -> Result<Option<Compare>> {
        let name = subject.namespace.as_str();
        if step.expected != 0 || name.is_empty() || !subject.kind.is_namespaced() {
            return Ok(None);
        }
        let Some(kind) = self.catalog().resource("", "namespaces") else { return Ok(None) };
        let found = match again {
            false => self.nearby("", "namespaces", "", name).await?,
            true => self.lookup("", "namespaces", "", name).await?,
        };
        let namespace = found.ok_or_else(|| Error::NotFound(Target::new("", "namespaces", name)))?;
        stays(&namespace, subject.target())?;
        let revision = meta(&namespace, "resourceVersion").parse().unwrap_or_default();
        Ok(Some(Compare::mod_revision_eq(keys::key(&kind, "", name), revision)))
    }

    /// Whether there is room for an object, without writing it.
    pub(super) async fn fits(
        &self,
        subject: &Subject,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Result<()> {
        let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
        let step = Step { old, new, ..Step::delete(key.clone(), 0) };
        match self.quotas(subject, &step).await? {
            Some((quotas, change)) => self.charged(subject, &quotas, &change, &key).await.map(drop),
            None => Ok(()),
        }
    }

    /// The kind of quotas and the change that they count; `None`: nobody counts it, and it waits for nobody. Whether a namespace has quotas
    /// says the watch cache: one that was made this moment may miss what comes with it, as it would if it had been made a moment later.
    async fn quotas<'s>(
        &self,
        subject: &'s Subject,
        step: &Step<'s>,
    ) -> Result<Option<(Arc<Kind>, Change<'s>)>> {
        let quotas = step.old.or(step.new).and_then(|_| self.catalog().resource("", "resourcequotas"));
        let Some(quotas) = quotas else { return Ok(None) };
        self.cache(&quotas)?.wait_ready().await?;
        let kind = (subject.kind.group.as_ref(), subject.kind.plural.as_ref());
        let change = Change { kind, old: step.old, new: step.new, now: self.config.clock.now() };
        Ok((self.may_have_quotas(subject) && !change.is_free()).then_some((quotas, change)))
    }

    /// `false` if it is known that no quota counts an object.
    pub(super) fn may_have_quotas(&self, subject: &Subject) -> bool {
        if !self.admission.has_quotas
            || subject.namespace.is_empty()
            || !is_counted((&subject.kind.group, &subject.kind.plural))
        {
            return false;
        }
        let Some(quotas) = self.catalog().resource("", "resourcequotas") else { return false };
        self.cache(&quotas).is_ok_and(|cache| cache.may_have(&keys::prefix(&quotas, &subject.namespace)))
    }

    /// The quotas that a change touches, as they are and as they will be.
    async fn charged(
        &self,
        subject: &Subject,
        kind: &Kind,
        change: &Change<'_>,
        key: &Bytes,
    ) -> Result<Vec<(KeyValue, Bytes)>> {
        let stored = self.store.list(keys::prefix(kind, &subject.namespace)).await?;
        let (mut charged, mut exceeded) = (Vec::new(), None);
        // A quota does not count itself while it is written.
        for found in stored.kvs.into_iter().filter(|found| found.key != *key) {
            let Ok(mut quota) = Stored::from(found.clone()).value(kind) else { continue };
            let names = uncounted(&quota, change.kind);
            // What is not known yet becomes known with the first that comes.
            if !names.is_empty() && change.new.is_some() && change.old.is_none() {
                let objects = self.store.list(keys::prefix(&subject.kind, &subject.namespace)).await?;
                let objects =
                    objects.kvs.into_iter().filter_map(|kv| Stored::from(kv).value(&subject.kind).ok());
                let objects: Vec<Value> = objects.collect();
                count(&mut quota, &names, change.kind, objects.iter(), change.now);
            }
            match charge(&quota, change) {
                Ok(Some(after)) => charged.push((found, stored_bytes(kind, &after, "")?)),
                Ok(None) => {}
                // A status is true whether there is room or not.
                Err(_) if subject.subresource == "status" => {}
                // As upstream, what any quota demands of a pod is told before what one has no room for.
                Err(why) if constraints(&quota, change).is_ok() => _ = exceeded.get_or_insert(why),
                Err(why) => return Err(Error::forbidden(subject.target(), why)),
            }
        }
        exceeded.map_or(Ok(charged), |why| Err(Error::forbidden(subject.target(), why)))
    }

    async fn swap(
        &self,
        key: &Bytes,
        step: &Step<'_>,
        home: Option<Compare>,
        charged: Vec<(KeyValue, Bytes)>,
    ) -> Result<Swap> {
        if charged.is_empty() && home.is_none() {
            return Ok(match step.op.clone() {
                Op::Put(put) => self.store.put_if(put, step.expected).await?,
                _ => self.store.delete_if(key.clone(), step.expected).await?,
            });
        }
        let compares = charged.iter().map(|(before, _)| (before.key.clone(), before.mod_revision));
        let compares = compares.chain([(key.clone(), step.expected)]);
        let compares = compares.map(|(key, revision)| Compare::mod_revision_eq(key, revision));
        let compares = compares.chain(home).collect();
        let puts = charged.into_iter().map(|(before, after)| Op::Put(PutRequest::new(before.key, after)));
        let success = std::iter::once(step.op.clone()).chain(puts).collect();
        let failure = vec![Op::Range(RangeRequest::key(key.clone()))];
        let mut response = self.store.txn(TxnRequest { compares, success, failure }).await?;
        Ok(match response.results.pop() {
            _ if response.succeeded => Swap::Done(response.revision),
            Some(OpResult::Range(mut range)) => Swap::Conflict(range.kvs.pop()),
            _ => return Err(Error::internal("the store's response does not match the requested operation")),
        })
    }
}
