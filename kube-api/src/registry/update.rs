//! The read, modify, validate and compare-and-swap loop behind updates, patches and subresource writes.
//!
//! [`Registry::guaranteed_update`] is named after upstream's `GuaranteedUpdate`. It reads the object, lets the caller
//! compute the new one, and takes that through admission and validation to the store. If another write came first,
//! it starts again from the newer object.

use std::borrow::Cow;
use std::pin::pin;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{FieldManagers, LiveObject, ignore_timestamp_only_change};
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::budget;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, meta, resource_version_precondition};
use kube_api_storage::stored::StoredObject;
use serde_json::Value;

use super::commit::AdmittedWrite;
use super::inherit::inherit_metadata;
use super::owner_references::{WriteStage, deduplicate};
use super::readable::check_proposed;
use super::submitted_object::{NormalizedUpdate, ensure_name_matches_url};
use super::{ExpectedBodyKind, Registry, ResourceRequestContext, SubmittedObject, WriteResult};
use crate::policy::admission::{Operation, WebhookVisibleMetadata};

/// The maximum number of attempts on write conflicts. Each conflict means that another writer succeeded, so
/// this roughly bounds the concurrent writers of one object. The request timeout usually expires first.
pub(super) const MAX_CONFLICT_ATTEMPTS: usize = 1000;

impl Registry {
    /// Replaces an object (the `update` verb).
    pub(crate) async fn update(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        body: impl Into<SubmittedObject>,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let body: SubmittedObject = body.into();
        let precondition = resource_version_precondition(&body.object);
        let is_conditional = precondition.is_some();

        // If the client names another version than the cache has, only the store can tell which of them is stale.
        let mut cached = self.cached_for_write(subject, options.dry_run);
        if let Some(expected) = precondition {
            cached = cached.filter(|cached| cached.revision.to_string() == expected);
        }

        // A request with a resourceVersion fails on conflict, so only unconditional updates need to clone
        // their body.
        let mut body = Some(body);
        self.guaranteed_update_from(cached, subject, part, options, |_| {
            let body = if is_conditional { body.take() } else { body.clone() };
            body.ok_or_else(|| Error::modified(subject.target()))
        })
        .await
    }

    /// Updates an object with the result of `try_update`. The closure is called again after a conflict if its
    /// result has no resourceVersion precondition, or when it needs the object in another API version.
    pub(crate) async fn guaranteed_update(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        options: &WriteOptions,
        try_update: impl FnMut(&LiveObject) -> Result<SubmittedObject> + Send,
    ) -> Result<WriteResult> {
        let cached = self.cached_for_write(subject, options.dry_run);
        self.guaranteed_update_from(cached, subject, part, options, try_update).await
    }

    /// Retries an update until it is stored or fails. The first attempt starts from `cached`, if there is one.
    async fn guaranteed_update_from(
        &self,
        mut cached: Option<StoredObject>,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        options: &WriteOptions,
        mut try_update: impl FnMut(&LiveObject) -> Result<SubmittedObject> + Send,
    ) -> Result<WriteResult> {
        for _ in 0..MAX_CONFLICT_ATTEMPTS {
            let stored = match cached.take() {
                Some(cached) => cached,
                None => self.get(subject).await?,
            };

            match self.attempt_update(subject, part, options, &stored, &mut try_update).await {
                Ok(Some(written)) => return Ok(written),
                // Another write came first.
                Ok(None) => {}
                Err(error) => {
                    // An error that is based on a stale cached object may not apply to the stored one.
                    if !self.is_outdated(subject, &stored).await? {
                        return Err(error);
                    }
                }
            }
        }
        Err(Error::modified(subject.target()))
    }

    /// Makes one update attempt. Returns `None` on a write conflict.
    async fn attempt_update(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        options: &WriteOptions,
        stored: &StoredObject,
        try_update: &mut (impl FnMut(&LiveObject) -> Result<SubmittedObject> + Send),
    ) -> Result<Option<WriteResult>> {
        let live = stored.live(&subject.kind)?;

        // `try_update` cannot wait for a conversion webhook. It notes the conversion that it lacks, and neither
        // its result nor its error counts until there is none.
        let mut submitted = try_update(&live);
        while live.conversions.resolve(&subject.kind, &*self.reader).await? {
            submitted = try_update(&live);
        }
        let submitted = submitted?;

        if let Some(expected) = resource_version_precondition(&submitted.object)
            && expected != meta(&live.object, "resourceVersion")
        {
            return Err(Error::modified(subject.target()));
        }
        self.admit_and_commit_update(subject, part, options, stored, live, submitted).await
    }

    /// Admits, validates and stores the object that replaces `live`. Returns `None` on a write conflict.
    async fn admit_and_commit_update(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        options: &WriteOptions,
        stored: &StoredObject,
        live: LiveObject,
        mut submitted: SubmittedObject,
    ) -> Result<Option<WriteResult>> {
        let kind = &subject.kind;
        let reader = &*self.reader;
        let old_managed_fields = live.managed_fields.as_str();

        // `managedFields` stay outside the object until it is encoded.
        let computed_managed_fields = submitted.managed_fields.take();
        let client_managers = submitted.take_client_managed_fields(old_managed_fields)?;
        let NormalizedUpdate { mut object, current, mut warnings } =
            submitted.normalize_update(kind, live.object, options, &subject.recorder)?;
        complete_submitted_object(subject, &mut object, &current)?;

        // Field ownership is recorded before admission, so that the client does not own what admission adds.
        let managed_fields = match computed_managed_fields {
            Some(computed) => computed,
            None => {
                let base = base_managed_fields(subject, old_managed_fields, client_managers);
                self.updated_managed_fields(subject, part, options, &base, &current, &object).await
            }
        };
        check_proposed(&object, &managed_fields, Some(stored))?;

        let mut metadata =
            WebhookVisibleMetadata { managed_fields, old_managed_fields, is_name_generated: false };
        let context = subject.admission_context(&options.admission);
        let review = subject.review(Operation::Update, options.dry_run, &context);
        self.admission.admit(reader, &review, &mut object, Some(&current), &mut metadata).await?;
        normalize_mutated_metadata(subject, &mut object, &current)?;

        // Reset what this write may not change, such as the spec in a status update, before it is validated.
        warnings.extend(self.disabled_fields.apply(&kind.schema, &mut object, Some(&current)));
        part.prepare(kind, &mut object, &current);
        validate_update(subject, part, &object, &current)?;

        // Validating admission sees a Service with its cluster IPs and node ports, as upstream.
        let allocations = self.allocate(subject, &mut object, Some(&current), options.dry_run).await?;
        ignore_timestamp_only_change(&mut metadata.managed_fields, old_managed_fields, &current, &object);

        // The remaining steps are in a block, so that each of their errors leads to the rollback below.
        let result = async {
            let validation =
                self.admission.validate(reader, &review, Some(&object), Some(&current), &metadata);
            allocations.rollback_if_cancelled(pin!(validation)).await?;

            warnings.extend(self.admission.warnings(reader, &review, &object, Some(&current)).await?);
            if part == ResourceOrSubresource::MainResource {
                warnings.extend(kind.warnings(&object, Some(&current)));
            }

            let admitted = AdmittedWrite {
                stored: Some(stored),
                old: Some(current),
                new: object,
                managed_fields: &metadata.managed_fields,
                dry_run: options.dry_run,
            };
            self.commit(subject, admitted).await
        }
        .await;

        let written = allocations.rollback_unless_written(result).await?;
        Ok(written.map(|written| written.with_warnings(warnings)))
    }
}

/// Fills in what the client may omit: the name, defaults and system metadata.
fn complete_submitted_object(
    subject: &ResourceRequestContext,
    object: &mut Value,
    current: &Value,
) -> Result<()> {
    ensure_name_matches_url(subject, object)?;

    // Apply defaults after the name is set, because some defaults depend on it. Scaling must not add the defaults
    // of the request's version to a custom resource.
    let scales_custom_resource =
        subject.subresource == "scale" && subject.kind.rules.crd_versions().is_some();
    if !scales_custom_resource {
        budget::with_default_budget(|| subject.kind.default(object))?;
    }

    inherit_metadata(subject, object, current)?;
    clear_meta(object, "managedFields");
    deduplicate(object, WriteStage::Submitted, &subject.recorder);
    Ok(())
}

/// Returns the `managedFields` that an update starts from. A client may replace the stored ones, but not through a
/// subresource.
fn base_managed_fields<'a>(
    subject: &ResourceRequestContext,
    stored: &'a str,
    client_managers: Option<FieldManagers>,
) -> Cow<'a, str> {
    match client_managers {
        Some(managers) if subject.subresource.is_empty() => Cow::Owned(managers.into_json()),
        _ => Cow::Borrowed(stored),
    }
}

/// Repeats the checks of the submitted metadata after mutating admission.
fn normalize_mutated_metadata(
    subject: &ResourceRequestContext,
    object: &mut Value,
    current: &Value,
) -> Result<()> {
    deduplicate(object, WriteStage::Mutated, &subject.recorder);
    if meta(object, "namespace") == meta(current, "namespace") {
        return Ok(());
    }
    ensure_name_matches_url(subject, object)
}

/// Validates a prepared update. Violations that ratcheting tolerates become warnings, even if the update fails.
fn validate_update(
    subject: &ResourceRequestContext,
    part: ResourceOrSubresource,
    new: &Value,
    old: &Value,
) -> Result<()> {
    let kind = &subject.kind;
    ExpectedBodyKind::for_kind(kind)
        .validate(&subject.name, || part.validate(kind, new, old, &|warning| subject.recorder.warn(warning)))
}
