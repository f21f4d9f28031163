//! Changing an object: one loop of read, change, check, compare and swap for updates, patches and every part of an object.

use bytes::Bytes;
use kube_store::{PutRequest, Revision, Swap};
use serde_json::Value;

use super::charge::Step;
use super::inherit::inherit;
use super::shape::{Shaped, address};
use super::{Form, Proposal, Registry, Stored, Subject, Written, keys};
use crate::admission::{Operation, Review};
use crate::apply::{Live, settled, take_given};
use crate::decode::Decoded;
use crate::error::{Error, Result};
use crate::kinds::{Kind, Part};
use crate::object::{self, clear_meta, given_version, is_deleting, meta, meta_list};
use crate::request::WriteOptions;

/// How often a change is tried again when somebody else was faster.
pub(super) const ATTEMPTS: usize = 5;

impl Registry {
    /// Replaces an object.
    pub(crate) async fn update(
        &self,
        subject: &Subject,
        part: Part,
        body: Decoded,
        options: &WriteOptions,
    ) -> Result<Written> {
        let version = given_version(&body.value).map(str::to_owned);
        let is_seen = |near: &Stored| version.as_ref().is_none_or(|seen| *seen == near.revision.to_string());
        let near = self.near(subject, options.dry_run).filter(is_seen);
        // Who insists on a version is told when somebody else was faster, so that only the others' bodies are copied.
        let mut body = Some(body);
        let make = |_: &Live| {
            let body = if version.is_some() { body.take() } else { body.clone() };
            body.map(Proposal::from).ok_or_else(|| Error::modified(subject.target()))
        };
        self.change_from(near, subject, part, options, make).await
    }

    /// Changes an object to what `make` makes of it, which may be called again when somebody else was faster and the
    /// proposal does not insist on a version, or when it has to know how changes look in other versions.
    pub(crate) async fn change(
        &self,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        make: impl FnMut(&Live) -> Result<Proposal> + Send,
    ) -> Result<Written> {
        self.change_from(self.near(subject, options.dry_run), subject, part, options, make).await
    }

    async fn change_from(
        &self,
        mut near: Option<Stored>,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        mut make: impl FnMut(&Live) -> Result<Proposal> + Send,
    ) -> Result<Written> {
        // The cache's object is tried besides.
        for _ in 0..ATTEMPTS + usize::from(near.is_some()) {
            let stored = match near.take() {
                Some(near) => near,
                None => self.get(subject).await?,
            };
            match self.attempt(subject, part, options, &stored, &mut make).await {
                Ok(Some(written)) => return Ok(written),
                Ok(None) => {}
                Err(error) if !self.is_outdated(subject, &stored).await? => return Err(error),
                Err(_) => {}
            }
        }
        Err(Error::modified(subject.target()))
    }

    /// One round; `None`: somebody else was faster.
    async fn attempt(
        &self,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        stored: &Stored,
        make: &mut (impl FnMut(&Live) -> Result<Proposal> + Send),
    ) -> Result<Option<Written>> {
        let live = stored.live(&subject.kind)?;
        let mut proposal = make(&live);
        while self.compare(&subject.kind, part, &live.elsewhere).await? {
            proposal = make(&live);
        }
        let proposal = proposal?;
        let version = given_version(&proposal.object);
        if version.is_some_and(|version| version != meta(&live.object, "resourceVersion")) {
            return Err(Error::modified(subject.target()));
        }
        self.change_once(subject, part, options, stored, live, proposal).await
    }

    async fn change_once(
        &self,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        stored: &Stored,
        Live { object: current, owners, .. }: Live,
        mut proposal: Proposal,
    ) -> Result<Option<Written>> {
        let kind = &subject.kind;
        let (decided, given) = (proposal.owners.take(), take_given(&mut proposal.object));
        let Shaped { mut object, current, mut warnings } = proposal.shape(kind, current, options)?;
        address(subject, &mut object)?;
        // Some defaults follow the name.
        kind.default(&mut object);
        inherit(subject, &mut object, &current)?;
        clear_meta(&mut object, "managedFields");
        let owners = match decided {
            Some(decided) => settled(decided, owners, (&current, &object)),
            None => self.next_owners(subject, part, options, (owners, given), (&current, &object)).await,
        };
        let review = Review::new(Operation::Update, subject, options.dry_run);
        self.admit(&review, &mut object, Some(&current)).await?;
        part.prepare(kind, &mut object, &current);
        Form::of(kind).invalid(&subject.name, part.validate(kind, &object, &current))?;
        self.check(&review, Some(&object), Some(&current)).await?;
        warnings.extend(self.advice(&review, &object, Some(&current)).await?);
        let claim = if part == Part::Whole {
            warnings.extend(kind.warnings(&object));
            Some(self.allocate(subject, &mut object, Some(&current), options.dry_run).await?)
        } else {
            None
        };
        let replaced = self.replace(subject, options, stored, Some(&current), (&object, &owners)).await;
        if let (Some(claim), Err(_) | Ok(None)) = (&claim, &replaced) {
            claim.undo().await;
        }
        let Some(replaced) = replaced? else { return Ok(None) };
        if claim.is_some() && !options.dry_run {
            self.release(subject, &current, Some(&object)).await;
        }
        object::set_version(&mut object, replaced.revision);
        if let Some(bytes) = &replaced.bytes {
            object = self.reread(kind, bytes, replaced.revision, object).await;
        }
        let mut written = Written::new(object, false).owned(owners).warned(warnings);
        if let Some(bytes) = replaced.bytes {
            written = written.stored_as(kind, bytes, replaced.revision);
        }
        Ok(Some(written))
    }

    /// Writes what changed, if anything. An object whose last finalizer went is deleted instead. `old` is what quotas compare it with; without
    /// it the change does not concern them. `None`: somebody else was faster.
    pub(super) async fn replace(
        &self,
        subject: &Subject,
        options: &WriteOptions,
        stored: &Stored,
        old: Option<&Value>,
        (object, owners): (&Value, &str),
    ) -> Result<Option<Replaced>> {
        let kind = &subject.kind;
        let bytes = self.stored_bytes(kind, object, owners).await?;
        if options.dry_run {
            self.fits(subject, old, Some(object)).await?;
        }
        if options.dry_run || (bytes == stored.bytes && !self.is_stale(subject).await?) {
            if self.is_outdated(subject, stored).await? {
                return Ok(None);
            }
            let bytes = (!options.dry_run).then_some(bytes);
            return Ok(Some(Replaced { revision: stored.revision, bytes }));
        }
        let key = keys::key(kind, &subject.namespace, &subject.name);
        let gone = is_finished(kind, object);
        let (swap, bytes) = if gone {
            let step = Step { old, ..Step::delete(key, stored.revision) };
            (self.write(subject, step).await?, bytes)
        } else {
            let put = PutRequest::new(key, bytes).with_lease(stored.lease);
            let step = Step { old, new: old.and(Some(object)), ..Step::put(put.clone(), stored.revision) };
            self.put(subject, put, step, (object, owners)).await?
        };
        let Swap::Done(revision) = swap else { return Ok(None) };
        if gone {
            self.release(subject, object, None).await;
        }
        Ok(Some(Replaced { revision, bytes: (!gone).then_some(bytes) }))
    }
}

impl Registry {
    /// Whether an object is to be encrypted anew, so that it is written although it does not change.
    async fn is_stale(&self, subject: &Subject) -> Result<bool> {
        let Some(store) = &self.encrypted else { return Ok(false) };
        Ok(store.is_stale(&keys::key(&subject.kind, &subject.namespace, &subject.name)).await?)
    }
}

/// What became of an object that was written.
#[derive(Debug)]
pub(super) struct Replaced {
    revision: Revision,
    /// What is stored, if anything is.
    bytes: Option<Bytes>,
}

/// Whether nothing keeps a deleted object any more.
pub(super) fn is_finished(kind: &Kind, object: &Value) -> bool {
    let grace = object.pointer("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64);
    is_deleting(object)
        && grace.unwrap_or(0) == 0
        && meta_list(object, "finalizers").is_empty()
        && (!kind.strategy.lifecycle().spec_finalizers || spec_finalizers_empty(object))
}

pub(super) fn spec_finalizers_empty(object: &Value) -> bool {
    object.pointer("/spec/finalizers").and_then(Value::as_array).is_none_or(Vec::is_empty)
}
