//! Creating.

use bytes::Bytes;
use kube_store::{PutRequest, Revision, Swap};
use serde_json::Value;

use super::charge::Step;
use super::shape::address;
use super::{Form, Proposal, Registry, Subject, Written, keys};
use crate::admission::{Operation, Review};
use crate::apply::with_owners;
use crate::decode::Decoded;
use crate::error::{Error, Result};
use crate::kinds::Kind;
use crate::object::{self, clear_meta, given_version, meta, set_meta};
use crate::request::WriteOptions;

/// How often another name is tried when a generated one is taken.
const NAME_ATTEMPTS: usize = 8;
/// What tells an object from others, which no admission step has a say in.
const IDENTITY: [&str; 5] = ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp"];
/// Generated names have at most 63 characters.
const MAX_BASE: usize = 58;

impl Registry {
    /// Creates an object.
    pub(crate) async fn create(
        &self,
        subject: &Subject,
        body: Decoded,
        options: &WriteOptions,
    ) -> Result<Written> {
        self.create_proposed(subject, body.into(), options).await
    }

    /// Creates an object, of whose fields somebody may be the owner already.
    pub(super) async fn create_proposed(
        &self,
        subject: &Subject,
        mut proposal: Proposal,
        options: &WriteOptions,
    ) -> Result<Written> {
        let owners = proposal.owners.take();
        let (mut object, warnings) = Form::of(&subject.kind).shape(proposal, options)?;
        clear_meta(&mut object, "managedFields");
        address(subject, &mut object)?;
        let mut subject = subject.clone();
        if subject.name.is_empty() {
            meta(&object, "name").clone_into(&mut subject.name);
        }
        let generated = meta(&object, "name").is_empty() && !meta(&object, "generateName").is_empty();
        if !generated {
            return self.create_once(&subject, object, owners, options).await.map(|w| w.warned(warnings));
        }
        for _ in 0..NAME_ATTEMPTS {
            let mut object = object.clone();
            self.generate_name(&mut subject, &mut object);
            match self.create_once(&subject, object, owners.clone(), options).await {
                Err(Error::AlreadyExists(_)) => {}
                result => return result.map(|w| w.warned(warnings)),
            }
        }
        Err(Error::AlreadyExists(subject.target()))
    }

    fn generate_name(&self, subject: &mut Subject, object: &mut Value) {
        let base: String = meta(object, "generateName").chars().take(MAX_BASE).collect();
        subject.name = format!("{base}{}", self.suffix());
        set_meta(object, "name", subject.name.clone());
    }

    async fn create_once(
        &self,
        subject: &Subject,
        mut object: Value,
        owners: Option<String>,
        options: &WriteOptions,
    ) -> Result<Written> {
        let kind = &subject.kind;
        if kind.strategy.lifecycle().is_ending {
            let detail = "create not allowed while custom resource definition is terminating";
            return Err(Error::forbidden(subject.target(), detail));
        }
        // Some defaults follow the name.
        kind.default(&mut object);
        if given_version(&object).is_some() {
            return Err(Error::bad_request("resourceVersion should not be set on objects to be created"));
        }
        for key in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
            clear_meta(&mut object, key);
        }
        set_meta(&mut object, "uid", self.uid());
        set_meta(&mut object, "creationTimestamp", self.config.clock.rfc3339());
        let owners = owners.unwrap_or_else(|| self.first_owner(subject, &object, options));
        let review = Review::new(Operation::Create, subject, options.dry_run);
        let identity = IDENTITY.map(|key| object["metadata"].get(key).cloned());
        self.admit(&review, &mut object, None).await?;
        for (key, value) in IDENTITY.into_iter().zip(identity) {
            match value {
                Some(value) => set_meta(&mut object, key, value),
                None => clear_meta(&mut object, key),
            }
        }
        kind.prepare_create(&mut object);
        Form::of(kind).invalid(&subject.name, kind.validate(&object))?;
        self.check(&review, Some(&object), None).await?;
        let mut warnings = kind.warnings(&object);
        warnings.extend(self.advice(&review, &object, None).await?);
        let claim = self.allocate(subject, &mut object, None, options.dry_run).await?;
        let written = self.insert(subject, object, owners, options.dry_run).await;
        if written.is_err() {
            claim.undo().await;
        }
        Ok(written?.warned(warnings))
    }

    async fn insert(
        &self,
        subject: &Subject,
        mut object: Value,
        owners: String,
        dry_run: bool,
    ) -> Result<Written> {
        let kind = &subject.kind;
        let key = keys::key(kind, &subject.namespace, &subject.name);
        if dry_run {
            if self.find(kind, &subject.namespace, &subject.name).await?.is_some() {
                return Err(Error::AlreadyExists(subject.target()));
            }
            self.fits(subject, None, Some(&object)).await?;
            return Ok(Written::new(object, true).owned(owners));
        }
        let lease = if kind.strategy.lifecycle().expires { self.event_lease().await? } else { 0 };
        let bytes = self.stored_bytes(kind, &object, &owners).await?;
        let put = PutRequest::new(key, bytes).with_lease(lease);
        let step = Step { new: Some(&object), ..Step::put(put.clone(), 0) };
        let (swap, bytes) = self.put(subject, put, step, (&object, &owners)).await?;
        match swap {
            Swap::Done(revision) => {
                object::set_version(&mut object, revision);
                let object = self.reread(kind, &bytes, revision, object).await;
                Ok(Written::new(object, true).owned(owners).stored_as(kind, bytes, revision))
            }
            Swap::Conflict(_) => Err(Error::AlreadyExists(subject.target())),
        }
    }
}

impl Written {
    pub(super) fn new(object: Value, created: bool) -> Self {
        Self { object, owners: String::new(), stored: None, created, warnings: Vec::new() }
    }

    /// Keeps the text of the `managedFields`, which the object does not have in it.
    pub(super) fn owned(self, owners: String) -> Self {
        Self { owners, ..self }
    }

    /// Takes out the object as clients know it.
    pub(crate) fn whole(&mut self) -> Value {
        with_owners(self.object.take(), &self.owners)
    }

    /// Keeps the bytes that were stored, if clients of this kind read them.
    pub(super) fn stored_as(mut self, kind: &Kind, bytes: Bytes, revision: Revision) -> Self {
        self.stored = kind.is_stored().then_some((bytes, revision));
        self
    }

    /// The object as a client reads it, if that is known already.
    pub(crate) fn served(&self) -> Option<Bytes> {
        self.stored.as_ref().map(|(bytes, revision)| object::with_version(bytes, *revision))
    }

    /// Adds warnings that came up before those that are there.
    pub(super) fn warned(mut self, mut warnings: Vec<String>) -> Self {
        warnings.append(&mut self.warnings);
        Self { warnings, ..self }
    }
}
