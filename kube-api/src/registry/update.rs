//! The read, modify, validate and compare-and-swap loop behind updates, patches and subresource writes.

use std::pin::pin;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{LiveObject, ignore_timestamp_only_change};
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::budget;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, meta, resource_version_precondition};
use kube_api_storage::stored::StoredObject;
use serde_json::Value;

use super::commit::AdmittedWrite;
use super::inherit::inherit_metadata;
use super::owner_references::{AFTER_MUTATION, AS_SUBMITTED, deduplicate};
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
        let version = resource_version_precondition(&body.object).map(str::to_owned);
        let matches_version = |cached: &StoredObject| {
            version.as_ref().is_none_or(|expected| *expected == cached.revision.to_string())
        };
        let cached = self.cached_for_write(subject, options.dry_run).filter(matches_version);
        // A request with a resourceVersion fails on conflict, so only unconditional updates need to clone
        // their body.
        let mut body = Some(body);
        let try_update = |_: &LiveObject| {
            let body = if version.is_some() { body.take() } else { body.clone() };
            body.ok_or_else(|| Error::modified(subject.target()))
        };
        self.guaranteed_update_from(cached, subject, part, options, try_update).await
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
        self.guaranteed_update_from(
            self.cached_for_write(subject, options.dry_run),
            subject,
            part,
            options,
            try_update,
        )
        .await
    }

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
                Ok(None) => {}
                Err(error) if !self.is_outdated(subject, &stored).await? => return Err(error),
                Err(_) => {}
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
        let mut proposal = try_update(&live);
        while live.conversions.resolve(&subject.kind, &*self.reader).await? {
            proposal = try_update(&live);
        }
        let proposal = proposal?;
        let version = resource_version_precondition(&proposal.object);
        if version.is_some_and(|version| version != meta(&live.object, "resourceVersion")) {
            return Err(Error::modified(subject.target()));
        }
        self.admit_and_commit_update(subject, part, options, stored, live, proposal).await
    }

    async fn admit_and_commit_update(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        options: &WriteOptions,
        stored: &StoredObject,
        LiveObject { object: current, managed_fields: owners, .. }: LiveObject,
        mut proposal: SubmittedObject,
    ) -> Result<Option<WriteResult>> {
        let kind = &subject.kind;
        let decided = proposal.managed_fields.take();
        let given = proposal.take_client_managed_fields(&owners)?;
        let NormalizedUpdate { mut object, current, mut warnings } =
            proposal.normalize_update(kind, current, options, &subject.recorder)?;
        ensure_name_matches_url(subject, &mut object)?;

        // Apply defaults after the name is set, because some defaults depend on it.
        apply_defaults(subject, &mut object)?;
        inherit_metadata(subject, &mut object, &current)?;
        clear_meta(&mut object, "managedFields");
        deduplicate(&mut object, AS_SUBMITTED, &subject.recorder);

        let managers = match decided {
            Some(decided) => decided,
            None => {
                let owners = (owners.clone(), given);
                self.updated_managed_fields(subject, part, options, owners, (&current, &object)).await
            }
        };
        check_proposed(&object, &managers, Some(stored))?;

        let mut shown = WebhookVisibleMetadata {
            managed_fields: managers,
            old_managed_fields: &owners,
            is_name_generated: false,
        };
        let context = subject.admission_context(&options.admission);
        let review = subject.review(Operation::Update, options.dry_run, &context);
        self.admission.admit(&*self.reader, &review, &mut object, Some(&current), &mut shown).await?;
        normalize_mutated_metadata(subject, &mut object, &current)?;

        warnings.extend(self.disabled_fields.apply(&kind.schema, &mut object, Some(&current)));
        part.prepare(kind, &mut object, &current);
        validate_update(subject, part, &object, &current)?;

        // Validating admission sees a Service with its cluster IPs and node ports, as upstream.
        let allocations = self.allocate(subject, &mut object, Some(&current), options.dry_run).await?;
        ignore_timestamp_only_change(&mut shown.managed_fields, &owners, &current, &object);
        let written = async {
            let reader = &*self.reader;
            let validation = self.admission.validate(reader, &review, Some(&object), Some(&current), &shown);
            allocations.rollback_if_cancelled(pin!(validation)).await?;

            warnings.extend(self.admission.warnings(reader, &review, &object, Some(&current)).await?);
            if part == ResourceOrSubresource::MainResource {
                warnings.extend(kind.warnings(&object, Some(&current)));
            }

            let admitted = AdmittedWrite {
                stored: Some(stored),
                old: Some(current),
                new: object,
                managed_fields: &shown.managed_fields,
                dry_run: options.dry_run,
            };
            self.commit(subject, admitted).await
        }
        .await;
        Ok(allocations.rollback_unless_written(written).await?.map(|written| written.with_warnings(warnings)))
    }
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

fn apply_defaults(subject: &ResourceRequestContext, object: &mut Value) -> Result<()> {
    // Scaling must not add the defaults of the request's version to a custom resource.
    if subject.subresource != "scale" || subject.kind.rules.crd_versions().is_none() {
        budget::with_default_budget(|| subject.kind.default(object))?;
    }
    Ok(())
}

/// Repeats the checks of the submitted metadata after mutating admission.
fn normalize_mutated_metadata(
    subject: &ResourceRequestContext,
    object: &mut Value,
    current: &Value,
) -> Result<()> {
    deduplicate(object, AFTER_MUTATION, &subject.recorder);
    if meta(object, "namespace") == meta(current, "namespace") {
        return Ok(());
    }
    ensure_name_matches_url(subject, object)
}
