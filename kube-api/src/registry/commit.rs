//! The last step of every write: what was decided goes into the store, unless somebody was faster.

use bytes::Bytes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object;
use kube_api_storage::keys;
use kube_api_storage::stored::Stored;
use kube_store::{PutRequest, Revision, Swap};
use serde_json::Value;

use super::charge::Step;
use super::graceful::is_finished;
use super::readable::check_encoded;
use super::{Registry, Subject, Written};

/// A write that nobody has refused.
#[derive(Debug)]
pub(super) struct Decided<'d> {
    /// What it replaces.
    pub(super) stored: Option<&'d Stored>,
    /// The same, decoded; `None` also where the change cannot concern quotas or addresses.
    pub(super) old: Option<Value>,
    pub(super) new: Value,
    /// The text of the `managedFields`.
    pub(super) owners: &'d str,
    pub(super) is_dry: bool,
}

impl Registry {
    /// Writes what changed, if anything. An object whose last finalizer went is deleted instead. `None`: somebody else was faster.
    pub(super) async fn commit(&self, subject: &Subject, decided: Decided<'_>) -> Result<Option<Written>> {
        let Decided { stored, old, new, owners, is_dry } = decided;
        let kind = &subject.kind;
        let bytes = self.stored_bytes(kind, &new, owners).await?;
        let shown = if kind.is_stored() { bytes.clone() } else { object::encode_owned(&new, owners)? };
        let gone = stored.filter(|_| is_finished(kind, &new));
        if gone.is_none() {
            check_encoded(&bytes, stored)?;
            if !kind.is_stored() {
                check_encoded(&shown, stored)?;
            }
        }
        let matters = old.is_some() || stored.is_none();
        let [old, new] = self.needed(subject, [old, Some(new).filter(|_| matters)]);
        if is_dry || (stored.is_some_and(|stored| stored.bytes == bytes) && !self.is_stale(subject).await?) {
            let revision = Box::pin(self.rehearse(subject, stored, [old, new])).await?;
            let shown =
                if stored.is_none() { self.reread(kind, bytes, 0).await.unwrap_or(shown) } else { shown };
            return Ok(revision.map(|revision| Written::new(shown, revision)));
        }
        if let Some(stored) = gone {
            let revision = Box::pin(self.remove(subject, stored, old)).await?;
            // What this very write was given goes, too.
            if let (Some(_), Some(new)) = (revision, &new) {
                self.release(subject, new, None).await;
            }
            return Ok(revision.map(|revision| Written::new(shown, revision)));
        }
        let Some((bytes, revision)) = self.put(subject, stored, bytes, [old, new]).await? else {
            return Ok(None);
        };
        // An update began with what a reader sees, while a new object has not met the defaults of its status yet.
        if kind.is_stored() && stored.is_some() {
            return Ok(Some(Written::new(bytes, revision)));
        }
        Ok(Some(Written::new(self.reread(kind, bytes, revision).await.unwrap_or(shown), revision)))
    }

    /// The values, if quotas or addresses depend on them. Otherwise they go before the store is waited for: a decoded object takes ten
    /// times the room of its text, and those of all waiting writes together would push each other out of the processor's caches.
    pub(super) fn needed<T: Default>(&self, subject: &Subject, values: T) -> T {
        let matters = subject.kind.strategy.lifecycle().has_addresses || self.may_have_quotas(subject);
        if matters { values } else { T::default() }
    }

    /// Whether a write would happen, and the version that the object keeps.
    async fn rehearse(
        &self,
        subject: &Subject,
        stored: Option<&Stored>,
        [old, new]: [Option<Value>; 2],
    ) -> Result<Option<Revision>> {
        let is_late = match stored {
            Some(stored) => self.is_outdated(subject, stored).await?,
            None => self.find(&subject.kind, &subject.namespace, &subject.name).await?.is_some(),
        };
        if is_late {
            return Ok(None);
        }
        self.fits(subject, old.as_ref(), new.as_ref()).await?;
        Ok(Some(stored.map_or(0, |stored| stored.revision)))
    }

    /// Takes an object out of the store.
    pub(super) async fn remove(
        &self,
        subject: &Subject,
        stored: &Stored,
        old: Option<Value>,
    ) -> Result<Option<Revision>> {
        let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
        let step = Step { old: old.as_ref(), ..Step::delete(key, stored.revision) };
        let Swap::Done(revision) = self.write(subject, step).await? else { return Ok(None) };
        if let Some(old) = &old {
            self.release(subject, old, None).await;
        }
        Ok(Some(revision))
    }

    /// Stores an object, and returns what was stored.
    async fn put(
        &self,
        subject: &Subject,
        stored: Option<&Stored>,
        mut bytes: Bytes,
        [old, new]: [Option<Value>; 2],
    ) -> Result<Option<(Bytes, Revision)>> {
        let (expected, lease) = match stored {
            Some(stored) => (stored.revision, stored.lease),
            None if subject.kind.strategy.lifecycle().expires => (0, self.event_lease().await?),
            None => (0, 0),
        };
        let (old, new) = (old.as_ref(), new.as_ref());
        let revision = loop {
            let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
            let put = PutRequest::new(key, bytes.clone()).with_lease(lease);
            match self.write(subject, Step { old, new, ..Step::put(put, expected) }).await {
                Ok(Swap::Done(revision)) => break revision,
                Ok(Swap::Conflict(_)) => return Ok(None),
                Err(error @ Error::Unstorable(_)) => bytes = without_owners(&bytes).ok_or(error)?,
                Err(error) => return Err(error),
            }
        };
        if let Some(old) = old {
            self.release(subject, old, new).await;
        }
        Ok(Some((bytes, revision)))
    }

    /// Whether an object is to be encrypted anew, so that it is written although it does not change.
    async fn is_stale(&self, subject: &Subject) -> Result<bool> {
        let Some(store) = &self.encrypted else { return Ok(false) };
        Ok(store.is_stale(&keys::key(&subject.kind, &subject.namespace, &subject.name)).await?)
    }
}

/// An object that is too large with the owners of its fields is stored without, unless somebody applied it: that would be forgotten.
fn without_owners(stored: &[u8]) -> Option<Bytes> {
    let (rest, owners) = object::part(stored)?;
    (!owners.contains("\"operation\":\"Apply\"")).then(|| rest.into())
}
