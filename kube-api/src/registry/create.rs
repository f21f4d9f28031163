//! The `create` verb.
//!
//! The body is checked against its schema once. [`Registry::create_once`] has all later steps, which are repeated
//! if a name that was generated from `generateName` is taken.

use std::pin::pin;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::take_client_managed_fields;
use kube_api_schema::budget;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, meta, set_meta};
use serde_json::Value;

use super::commit::AdmittedWrite;
use super::owner_references::{WriteStage, deduplicate};
use super::readable::check_proposed;
use super::submitted_object::ensure_name_matches_url;
use super::{ExpectedBodyKind, Registry, ResourceRequestContext, SubmittedObject, WriteResult};
use crate::policy::admission::{AdmissionContext, Operation, WebhookVisibleMetadata};

/// The maximum number of attempts to generate an unused name.
const NAME_ATTEMPTS: usize = 8;
/// Metadata fields of a new object that the server sets and admission cannot change.
const SYSTEM_FIELDS: [&str; 3] = ["uid", "creationTimestamp", "deletionTimestamp"];
/// The maximum length of the `generateName` prefix, so that generated names have at most 63 characters.
const MAX_NAME_PREFIX: usize = 58;

impl Registry {
    /// Creates an object.
    pub(crate) async fn create(
        &self,
        subject: &ResourceRequestContext,
        body: Decoded,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        self.create_submitted(subject, body.into(), options).await
    }

    /// Creates a submitted object, whose `managedFields` server-side apply may already have computed.
    pub(super) async fn create_submitted(
        &self,
        subject: &ResourceRequestContext,
        mut submitted: SubmittedObject,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let managed_fields = submitted.managed_fields.take();
        let (mut object, warnings) =
            ExpectedBodyKind::for_kind(&subject.kind).normalize(submitted, options, &subject.recorder)?;
        ensure_name_matches_url(subject, &mut object)?;

        // An attempt consumes the object, so only those that may be repeated work on a copy.
        if needs_generated_name(&object) {
            for _ in 1..NAME_ATTEMPTS {
                match self.create_once(subject, object.clone(), managed_fields.clone(), options).await {
                    Ok(written) => return Ok(written.with_warnings(warnings)),
                    Err(Error::AlreadyExists(_)) => continue,
                    Err(error) => return Err(error),
                }
            }
        }

        let written = self.create_once(subject, object, managed_fields, options).await?;
        Ok(written.with_warnings(warnings))
    }

    /// Admits, validates and stores a new object.
    async fn create_once(
        &self,
        url_subject: &ResourceRequestContext,
        mut object: Value,
        managed_fields: Option<String>,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let context = url_subject.admission_context(&options.admission);
        let metadata = self.admit_new(url_subject, &mut object, managed_fields, options, &context).await?;

        // The URL of a create usually has no name, and the object's is final only after mutating admission.
        let subject = &subject_with_name(url_subject, &object);
        let kind = &subject.kind;
        let review = subject.review(Operation::Create, options.dry_run, &context);

        let mut warnings = self.disabled_fields.apply(&kind.schema, &mut object, None);
        kind.prepare_create(&mut object);
        ExpectedBodyKind::for_kind(kind).validate(&subject.name, || kind.validate(&object))?;

        // Validating admission sees a Service with its cluster IPs and node ports, as upstream.
        let allocations = self.allocate(subject, &mut object, None, options.dry_run).await?;

        // The remaining steps are in a block, so that each of their errors leads to the rollback below.
        let result = async {
            let validation = self.admission.validate(&*self.reader, &review, Some(&object), None, &metadata);
            allocations.rollback_if_cancelled(pin!(validation)).await?;

            // Upstream checks this in its storage, which a dry run such as `kubectl diff` does not reach.
            if !options.dry_run && has_resource_version(&object) {
                return Err(Error::bad_request("resourceVersion should not be set on objects to be created"));
            }
            clear_meta(&mut object, "resourceVersion");

            warnings.extend(kind.warnings(&object, None));
            warnings.extend(self.admission.warnings(&*self.reader, &review, &object, None).await?);

            let admitted = AdmittedWrite {
                stored: None,
                old: None,
                new: object,
                managed_fields: &metadata.managed_fields,
                dry_run: options.dry_run,
            };
            self.commit(subject, admitted).await
        }
        .await;

        // The commit requires the key to be absent, so a conflict means that the name is taken.
        let Some(written) = allocations.rollback_unless_written(result).await? else {
            return Err(Error::AlreadyExists(subject.target()));
        };
        Ok(WriteResult { created: true, ..written }.with_warnings(warnings))
    }

    /// Sets a new object's name, defaults and system fields, and runs mutating admission. Returns the metadata
    /// that validating webhooks and policies see.
    async fn admit_new(
        &self,
        url_subject: &ResourceRequestContext,
        object: &mut Value,
        managed_fields: Option<String>,
        options: &WriteOptions,
        context: &AdmissionContext<'_>,
    ) -> Result<WebhookVisibleMetadata<'static>> {
        // `managedFields` stay outside the object until it is encoded.
        let client_managers = take_client_managed_fields(object, "").unwrap_or_default();
        clear_meta(object, "managedFields");

        let is_name_generated = needs_generated_name(object);
        if is_name_generated {
            self.generate_name(object);
        }

        let subject = subject_with_name(url_subject, object);
        let name_prefix = meta(object, "generateName").to_owned();
        self.init_new_object(&subject, object)?;
        deduplicate(object, WriteStage::Submitted, &subject.recorder);

        // Field ownership is recorded before admission, so that the client does not own what admission adds.
        let managed_fields = match managed_fields {
            Some(applied) => applied,
            None => self.initial_managed_fields(&subject, object, client_managers, options),
        };
        check_proposed(object, &managed_fields, None)?;

        let mut metadata =
            WebhookVisibleMetadata { managed_fields, old_managed_fields: "", is_name_generated };
        let review = subject.review(Operation::Create, options.dry_run, context);
        let system_fields = SYSTEM_FIELDS.map(|key| object["metadata"].get(key).cloned());
        self.admission.admit(&*self.reader, &review, object, None, &mut metadata).await?;
        deduplicate(object, WriteStage::Mutated, &subject.recorder);

        // Undo any change that admission has made to the system fields.
        for (key, value) in SYSTEM_FIELDS.into_iter().zip(system_fields) {
            match value {
                Some(value) => set_meta(object, key, value),
                None => clear_meta(object, key),
            }
        }

        // If admission has changed `generateName`, the name must be generated from the new prefix.
        let is_generated_name_stale = metadata.is_name_generated
            && meta(object, "name") == subject.name
            && meta(object, "generateName") != name_prefix;
        if is_generated_name_stale {
            clear_meta(object, "name");
        }
        ensure_name_matches_url(url_subject, object)?;
        if needs_generated_name(object) {
            self.generate_name(object);
        }

        // Some defaults depend on the name.
        if meta(object, "name") != subject.name {
            budget::with_default_budget(|| subject.kind.default(object))?;
        }
        Ok(metadata)
    }

    /// Applies defaults, and sets the metadata that belongs to the server.
    fn init_new_object(&self, subject: &ResourceRequestContext, object: &mut Value) -> Result<()> {
        let kind = &subject.kind;
        if kind.rules.lifecycle().is_ending {
            let detail = "create not allowed while custom resource definition is terminating";
            return Err(Error::forbidden(subject.target(), detail));
        }

        // Apply defaults after the name is set, because some defaults depend on it.
        budget::with_default_budget(|| kind.default(object))?;

        for key in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
            clear_meta(object, key);
        }
        set_meta(object, "uid", self.uid());
        set_meta(object, "creationTimestamp", self.config.clock.rfc3339());
        Ok(())
    }

    /// Names an object after its `generateName`, with a random suffix.
    fn generate_name(&self, object: &mut Value) {
        let prefix: String = meta(object, "generateName").chars().take(MAX_NAME_PREFIX).collect();
        set_meta(object, "name", format!("{prefix}{}", self.suffix()));
    }
}

fn needs_generated_name(object: &Value) -> bool {
    meta(object, "name").is_empty() && !meta(object, "generateName").is_empty()
}

fn has_resource_version(object: &Value) -> bool {
    meta(object, "resourceVersion").parse::<u64>().is_ok_and(|version| version > 0)
}

fn subject_with_name(url_subject: &ResourceRequestContext, object: &Value) -> ResourceRequestContext {
    ResourceRequestContext { name: meta(object, "name").to_owned(), ..url_subject.clone() }
}
