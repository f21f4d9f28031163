//! The first steps of every write: checks the body against the URL and the schema, and applies defaults.

use bytes::Bytes;
use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{FieldManagers, take_client_managed_fields};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::budget;
use kube_api_schema::decode::{Decoded, MediaType, decode};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting::{PARSER_LIMIT, depth};
use kube_api_schema::object::{is_same_managed_fields, meta, meta_mut, set_meta};
use kube_api_schema::schema::{CheckError, MismatchedValue};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{ExpectedBodyKind, Registry, ResourceRequestContext};
use crate::policy::admission::Recorder;

/// The new state of an object that a client submits, before validation and admission.
#[derive(Debug, Clone)]
pub(crate) struct SubmittedObject {
    pub(crate) object: Value,
    pub(crate) duplicates: Vec<String>,
    /// The patch that produced the object, if any.
    pub(crate) patch: Option<Bytes>,
    /// The client's `managedFields`, if they were split off from the object.
    pub(crate) client_managed_fields: Option<Box<RawValue>>,
    /// The resulting `managedFields` as JSON text, if already computed.
    pub(crate) managed_fields: Option<String>,
}

impl From<Value> for SubmittedObject {
    fn from(object: Value) -> Self {
        Self {
            object,
            duplicates: Vec::new(),
            patch: None,
            client_managed_fields: None,
            managed_fields: None,
        }
    }
}

impl From<Decoded> for SubmittedObject {
    fn from(body: Decoded) -> Self {
        Self { duplicates: body.duplicates, ..body.value.into() }
    }
}

/// The submitted object of an update, once it conforms to its kind's schema.
#[derive(Debug)]
pub(super) struct NormalizedUpdate {
    pub(super) object: Value,
    /// The current object that the update replaces.
    pub(super) current: Value,
    pub(super) warnings: Vec<String>,
}

impl Registry {
    /// Checks a review object, such as a `TokenReview`, against its schema and applies defaults. Returns warnings.
    pub(crate) fn normalize_and_default(
        &self,
        subject: &ResourceRequestContext,
        object: &mut Value,
        duplicates: &[String],
        options: &WriteOptions,
    ) -> Result<Vec<String>> {
        let kind = &subject.kind;
        let proposal = SubmittedObject { duplicates: duplicates.to_vec(), ..object.take().into() };
        let (normalized, warnings) =
            ExpectedBodyKind::for_kind(kind).normalize(proposal, options, &subject.recorder)?;
        *object = normalized;
        budget::with_default_budget(|| kind.default(object))?;
        Ok(warnings)
    }
}

impl SubmittedObject {
    /// Removes the client's `managedFields` from the submitted object, and returns them unless they equal `stored`.
    pub(super) fn take_client_managed_fields(&mut self, stored: &str) -> Result<Option<FieldManagers>> {
        // An earlier release stored `managedFields` that are too deeply nested to decode. Treat those as
        // unchanged, even if a client sends them back in a different order.
        let is_too_deep = |text: &str| depth(text.as_bytes()) > PARSER_LIMIT;
        let is_unchanged = |given: &str| {
            is_same_managed_fields(given, stored) || (is_too_deep(given) && is_too_deep(stored))
        };
        if let Some(given) = self.client_managed_fields.take().filter(|given| !is_unchanged(given.get())) {
            let given = decode(given.get().as_bytes(), MediaType::Json)
                .map_err(|error| error.to_request_error(""))?;
            self.duplicates
                .extend(given.duplicates.iter().map(|path| format!("metadata.managedFields{path}")));
            set_meta(&mut self.object, "managedFields", given.value);
        }
        Ok(take_client_managed_fields(&mut self.object, stored))
    }

    /// Checks the submitted object of an update against the schema. Malformed values that are already stored
    /// and are sent again are dropped, so that a client can remove a finalizer without repairing the object.
    pub(super) fn normalize_update(
        self,
        kind: &Kind,
        current: Value,
        options: &WriteOptions,
        recorder: &Recorder,
    ) -> Result<NormalizedUpdate> {
        let body_type = ExpectedBodyKind::for_kind(kind);
        let Self { mut object, duplicates, patch, .. } = self;
        body_type.check_type_meta(&object)?;

        let error = match body_type.check(&mut object, &duplicates, options.validation) {
            Ok(warnings) => {
                recorder.set_decoding_warnings(&warnings);
                return Ok(NormalizedUpdate { object, current, warnings });
            }
            Err(error) => error,
        };

        // If the repair fails or exceeds its budget, the client gets the original error.
        if matches!(error, CheckError::Type(_))
            && let Ok(Some(repaired)) =
                budget::with_default_budget(|| drop_stored_faults(&body_type, object, current))
        {
            return Ok(repaired);
        }
        Err(body_type.malformed_error(patch.as_deref(), &error))
    }
}

fn drop_stored_faults(
    body_type: &ExpectedBodyKind<'_>,
    mut object: Value,
    mut current: Value,
) -> Option<NormalizedUpdate> {
    let stored_faults = body_type.schema.coerce(&mut current);
    let faults = if stored_faults.is_empty() { return None } else { body_type.schema.coerce(&mut object) };
    let warning = |(path, _): &MismatchedValue| format!("{path}: removed, the stored value was malformed");
    let warnings = faults.iter().map(warning).collect();
    faults.iter().all(|fault| stored_faults.contains(fault)).then_some(NormalizedUpdate {
        object,
        current,
        warnings,
    })
}

/// Fills in the object's name and namespace from the URL, and rejects a mismatch.
pub(crate) fn ensure_name_matches_url(subject: &ResourceRequestContext, object: &mut Value) -> Result<()> {
    let namespace = meta(object, "namespace");
    if subject.kind.is_namespaced() {
        if !namespace.is_empty() && namespace != subject.namespace {
            let message =
                "the namespace of the provided object does not match the namespace sent on the request";
            return Err(Error::bad_request(message));
        }
        set_meta(object, "namespace", subject.namespace.clone());
    } else if let Some(metadata) = meta_mut(object) {
        metadata.remove("namespace");
    }

    let url = &subject.name;
    let name = meta(object, "name");
    if name.is_empty() && !url.is_empty() {
        set_meta(object, "name", url.clone());
    } else if !url.is_empty() && name != url {
        return Err(Error::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({url})"
        )));
    }
    Ok(())
}
