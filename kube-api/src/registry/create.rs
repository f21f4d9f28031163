//! Creating.

use kube_api_schema::budget;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, given_version, meta, set_meta};
use kube_api_storage::request::WriteOptions;
use serde_json::Value;

use super::commit::Decided;
use super::shape::address;
use super::{Form, Proposal, Registry, Subject, Written};
use crate::policy::admission::Operation;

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
        budget::growing(|| kind.default(&mut object))?;
        if given_version(&object).is_some() {
            return Err(Error::bad_request("resourceVersion should not be set on objects to be created"));
        }
        for key in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
            clear_meta(&mut object, key);
        }
        set_meta(&mut object, "uid", self.uid());
        set_meta(&mut object, "creationTimestamp", self.config.clock.rfc3339());
        let owners = owners.unwrap_or_else(|| self.first_owner(subject, &object, options));
        let review = subject.review(Operation::Create, options.dry_run);
        let identity = IDENTITY.map(|key| object["metadata"].get(key).cloned());
        self.admission.admit(&*self.reader, &review, &mut object, None).await?;
        for (key, value) in IDENTITY.into_iter().zip(identity) {
            match value {
                Some(value) => set_meta(&mut object, key, value),
                None => clear_meta(&mut object, key),
            }
        }
        self.dropped.apply(&kind.schema, &mut object, None);
        kind.prepare_create(&mut object);
        Form::of(kind).validate(&subject.name, || kind.validate(&object))?;
        self.admission.check(&*self.reader, &review, Some(&object), None).await?;
        let mut warnings = kind.warnings(&object);
        warnings.extend(self.admission.advice(&*self.reader, &review, &object, None).await?);
        let claim = self.allocate(subject, &mut object, None, options.dry_run).await?;
        let decided =
            Decided { stored: None, old: None, new: object, owners: &owners, is_dry: options.dry_run };
        match claim.unless(self.commit(subject, decided).await).await? {
            Some(written) => Ok(Written { created: true, ..written }.warned(warnings)),
            None => Err(Error::AlreadyExists(subject.target())),
        }
    }
}
