//! Creating.

use kube_api_kinds::notes;
use kube_api_schema::budget;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, given_version, meta, set_meta};
use kube_api_storage::request::WriteOptions;
use serde_json::Value;

use super::commit::Decided;
use super::readable::check_proposed;
use super::shape::address;
use super::{Form, Proposal, Registry, Subject, Written};
use crate::policy::admission::{Operation, Shown};

/// How often another name is tried when a generated one is taken.
const NAME_ATTEMPTS: usize = 8;
/// What the server says about a new object, and no admission step.
const IDENTITY: [&str; 3] = ["uid", "creationTimestamp", "deletionTimestamp"];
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
        notes::set_addressed(!subject.name.is_empty());
        if is_unnamed(&object) {
            for _ in 1..NAME_ATTEMPTS {
                match self.create_once(subject, object.clone(), owners.clone(), options).await {
                    Err(Error::AlreadyExists(_)) => {}
                    result => return result.map(|w| w.warned(warnings)),
                }
            }
        }
        self.create_once(subject, object, owners, options).await.map(|w| w.warned(warnings))
    }

    fn generate_name(&self, object: &mut Value) {
        let base: String = meta(object, "generateName").chars().take(MAX_BASE).collect();
        set_meta(object, "name", format!("{base}{}", self.suffix()));
    }

    /// Gives a new object its name, defaults and identity, and has admission change it. Returns what admission is shown besides.
    async fn admit_new(
        &self,
        addressed: &Subject,
        object: &mut Value,
        owners: Option<String>,
        options: &WriteOptions,
    ) -> Result<Shown<'static>> {
        let is_name_generated = is_unnamed(object);
        if is_name_generated {
            self.generate_name(object);
        }
        let (subject, prefix) = (named(addressed, object), meta(object, "generateName").to_owned());
        self.begin(&subject, object)?;
        let managers = owners.unwrap_or_else(|| self.first_owner(&subject, object, options));
        check_proposed(object, &managers, None)?;
        let mut shown = Shown { managers, old_managers: "", is_name_generated };
        let review = subject.review(Operation::Create, options.dry_run);
        let identity = IDENTITY.map(|key| object["metadata"].get(key).cloned());
        self.admission.admit(&*self.reader, &review, object, None, &mut shown).await?;
        for (key, value) in IDENTITY.into_iter().zip(identity) {
            match value {
                Some(value) => set_meta(object, key, value),
                None => clear_meta(object, key),
            }
        }
        if shown.is_name_generated
            && meta(object, "name") == subject.name
            && meta(object, "generateName") != prefix
        {
            clear_meta(object, "name");
        }
        address(addressed, object)?;
        if is_unnamed(object) {
            self.generate_name(object);
        }
        if meta(object, "name") != subject.name {
            budget::growing(|| subject.kind.default(object))?;
        }
        Ok(shown)
    }

    fn begin(&self, subject: &Subject, object: &mut Value) -> Result<()> {
        let kind = &subject.kind;
        if kind.strategy.lifecycle().is_ending {
            let detail = "create not allowed while custom resource definition is terminating";
            return Err(Error::forbidden(subject.target(), detail));
        }
        // Some defaults follow the name.
        budget::growing(|| kind.default(object))?;
        for key in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
            clear_meta(object, key);
        }
        set_meta(object, "uid", self.uid());
        set_meta(object, "creationTimestamp", self.config.clock.rfc3339());
        Ok(())
    }

    async fn create_once(
        &self,
        addressed: &Subject,
        mut object: Value,
        owners: Option<String>,
        options: &WriteOptions,
    ) -> Result<Written> {
        let shown = self.admit_new(addressed, &mut object, owners, options).await?;
        let subject = &named(addressed, &object);
        let (kind, review) = (&subject.kind, subject.review(Operation::Create, options.dry_run));
        let mut warnings = self.dropped.apply(&kind.schema, &mut object, None);
        kind.prepare_create(&mut object);
        Form::of(kind).validate(&subject.name, || kind.validate(&object))?;
        self.admission.check(&*self.reader, &review, Some(&object), None, &shown).await?;
        if given_version(&object).is_some() {
            return Err(Error::bad_request("resourceVersion should not be set on objects to be created"));
        }
        warnings.extend(kind.warnings(&object));
        warnings.extend(self.admission.advice(&*self.reader, &review, &object, None).await?);
        let claim = self.allocate(subject, &mut object, None, options.dry_run).await?;
        let decided = Decided {
            stored: None,
            old: None,
            new: object,
            owners: &shown.managers,
            is_dry: options.dry_run,
        };
        match claim.unless(self.commit(subject, decided).await).await? {
            Some(written) => Ok(Written { created: true, ..written }.warned(warnings)),
            None => Err(Error::AlreadyExists(subject.target())),
        }
    }
}

fn is_unnamed(object: &Value) -> bool {
    meta(object, "name").is_empty() && !meta(object, "generateName").is_empty()
}

fn named(addressed: &Subject, object: &Value) -> Subject {
    Subject { name: meta(object, "name").to_owned(), ..addressed.clone() }
}
