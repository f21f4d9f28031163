//! The `create` verb.

use std::pin::pin;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::take_client_managed_fields;
use kube_api_schema::budget;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, meta, set_meta};
use serde_json::Value;

use super::commit::AdmittedWrite;
use super::owner_references::{AFTER_MUTATION, AS_SUBMITTED, deduplicate};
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
        self.create_proposed(subject, body.into(), options).await
    }

    /// Creates an object from the submitted object, which may already carry `managedFields`.
    pub(super) async fn create_proposed(
        &self,
        subject: &ResourceRequestContext,
        mut proposal: SubmittedObject,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let managed_fields = proposal.managed_fields.take();
        let (mut object, warnings) =
            ExpectedBodyKind::for_kind(&subject.kind).normalize(proposal, options, &subject.recorder)?;
        ensure_name_matches_url(subject, &mut object)?;

        if needs_generated_name(&object) {
            for _ in 1..NAME_ATTEMPTS {
                match self.create_once(subject, object.clone(), managed_fields.clone(), options).await {
                    Err(Error::AlreadyExists(_)) => {}
                    result => return result.map(|w| w.with_warnings(warnings)),
                }
            }
        }

        self.create_once(subject, object, managed_fields, options).await.map(|w| w.with_warnings(warnings))
    }

    fn generate_name(&self, object: &mut Value) {
        let base: String = meta(object, "generateName").chars().take(MAX_NAME_PREFIX).collect();
        set_meta(object, "name", format!("{base}{}", self.suffix()));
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
        let given = take_client_managed_fields(object, "").unwrap_or_default();
        clear_meta(object, "managedFields");

        let is_name_generated = needs_generated_name(object);
        if is_name_generated {
            self.generate_name(object);
        }

        let subject = subject_with_name(url_subject, object);
        let prefix = meta(object, "generateName").to_owned();
        self.init_new_object(&subject, object)?;
        deduplicate(object, AS_SUBMITTED, &subject.recorder);

        let managers =
            managed_fields.unwrap_or_else(|| self.initial_managed_fields(&subject, object, given, options));
        check_proposed(object, &managers, None)?;

        let mut shown =
            WebhookVisibleMetadata { managed_fields: managers, old_managed_fields: "", is_name_generated };
        let review = subject.review(Operation::Create, options.dry_run, context);
        let system_fields = SYSTEM_FIELDS.map(|key| object["metadata"].get(key).cloned());
        self.admission.admit(&*self.reader, &review, object, None, &mut shown).await?;
        deduplicate(object, AFTER_MUTATION, &subject.recorder);

        for (key, value) in SYSTEM_FIELDS.into_iter().zip(system_fields) {
            match value {
                Some(value) => set_meta(object, key, value),
                None => clear_meta(object, key),
            }
        }

        let is_generated_name_stale = shown.is_name_generated
            && meta(object, "name") == subject.name
            && meta(object, "generateName") != prefix;
        if is_generated_name_stale {
            clear_meta(object, "name");
        }
        ensure_name_matches_url(url_subject, object)?;
        if needs_generated_name(object) {
            self.generate_name(object);
        }

        if meta(object, "name") != subject.name {
            budget::with_default_budget(|| subject.kind.default(object))?;
        }

        Ok(shown)
    }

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

    async fn create_once(
        &self,
        url_subject: &ResourceRequestContext,
        mut object: Value,
        managed_fields: Option<String>,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let context = url_subject.admission_context(&options.admission);
        let shown = self.admit_new(url_subject, &mut object, managed_fields, options, &context).await?;
        let subject = &subject_with_name(url_subject, &object);
        let kind = &subject.kind;
        let review = subject.review(Operation::Create, options.dry_run, &context);

        let mut warnings = self.disabled_fields.apply(&kind.schema, &mut object, None);
        kind.prepare_create(&mut object);
        ExpectedBodyKind::for_kind(kind).validate(&subject.name, || kind.validate(&object))?;

        // Validating admission sees a Service with its cluster IPs and node ports, as upstream.
        let allocations = self.allocate(subject, &mut object, None, options.dry_run).await?;
        let written = async {
            let validation = self.admission.validate(&*self.reader, &review, Some(&object), None, &shown);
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
                managed_fields: &shown.managed_fields,
                dry_run: options.dry_run,
            };
            self.commit(subject, admitted).await
        }
        .await;

        match allocations.rollback_unless_written(written).await? {
            Some(written) => Ok(WriteResult { created: true, ..written }.with_warnings(warnings)),
            None => Err(Error::AlreadyExists(subject.target())),
        }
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
