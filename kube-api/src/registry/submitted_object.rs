//! The first steps of every write: checks the body against the URL and the schema, and applies defaults.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{FieldManagers, take_client_managed_fields};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::budget;
use kube_api_schema::decode::{Decoded, MediaType, decode};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting::{PARSER_LIMIT, depth};
use kube_api_schema::object::{is_same_managed_fields, meta, meta_mut, set_meta};
use kube_api_schema::schema::CheckError;
use serde_json::Value;
use serde_json::value::RawValue;

use super::patch::AppliedPatch;
use super::{ExpectedBodyKind, Registry, ResourceRequestContext};
use crate::policy::admission::Recorder;

/// The new state of an object that a client submits, before validation and admission.
#[derive(Debug, Clone)]
pub(crate) struct SubmittedObject {
    pub(crate) object: Value,
    /// The paths of the keys that the body has more than once.
    pub(crate) duplicates: Vec<String>,
    /// The patch that produced the object, if any.
    pub(crate) patch: Option<AppliedPatch>,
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

impl SubmittedObject {
    /// Removes the client's `managedFields` from the submitted object, and returns them unless they equal `stored`.
    pub(super) fn take_client_managed_fields(&mut self, stored: &str) -> Result<Option<FieldManagers>> {
        // Most clients send them back unchanged, and then they are never parsed.
        if let Some(submitted) = self.client_managed_fields.take()
            && !are_managed_fields_unchanged(submitted.get(), stored)
        {
            let decoded = decode(submitted.get().as_bytes(), MediaType::Json)
                .map_err(|error| error.to_request_error(""))?;
            for path in &decoded.duplicates {
                self.duplicates.push(format!("metadata.managedFields{path}"));
            }
            set_meta(&mut self.object, "managedFields", decoded.value);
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
        if matches!(error, CheckError::Mismatch(_) | CheckError::Type(_))
            && let Ok(Some(repaired)) =
                budget::with_default_budget(|| drop_stored_mismatches(&body_type, object, current))
        {
            return Ok(repaired);
        }
        Err(body_type.malformed_error(patch.as_ref(), &error))
    }
}

impl Registry {
    /// Checks a review object, such as a `TokenReview`, against its schema and applies defaults. Returns it with
    /// warnings.
    pub(crate) fn normalize_and_default(
        &self,
        subject: &ResourceRequestContext,
        body: Decoded,
        options: &WriteOptions,
    ) -> Result<(Value, Vec<String>)> {
        let kind = &subject.kind;
        let (mut object, warnings) =
            ExpectedBodyKind::for_kind(kind).normalize(body.into(), options, &subject.recorder)?;
        budget::with_default_budget(|| kind.default(&mut object))?;
        Ok((object, warnings))
    }
}

/// Fills in the object's name and namespace from the URL, and rejects a mismatch.
pub(crate) fn ensure_name_matches_url(subject: &ResourceRequestContext, object: &mut Value) -> Result<()> {
    if subject.kind.is_namespaced() {
        let namespace = meta(object, "namespace");
        if !namespace.is_empty() && namespace != subject.namespace {
            let message =
                "the namespace of the provided object does not match the namespace sent on the request";
            return Err(Error::bad_request(message));
        }
        set_meta(object, "namespace", subject.namespace.clone());
    } else if let Some(metadata) = meta_mut(object) {
        metadata.remove("namespace");
    }

    // The URL of a create has no name, so the body may have any.
    let url_name = &subject.name;
    if url_name.is_empty() {
        return Ok(());
    }

    let name = meta(object, "name");
    if name.is_empty() {
        set_meta(object, "name", url_name.clone());
    } else if name != url_name {
        return Err(Error::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({url_name})"
        )));
    }
    Ok(())
}

fn are_managed_fields_unchanged(submitted: &str, stored: &str) -> bool {
    if is_same_managed_fields(submitted, stored) {
        return true;
    }

    // An earlier release stored `managedFields` that are too deeply nested to decode. Treat those as unchanged,
    // even if a client sends them back in a different order.
    depth(submitted.as_bytes()) > PARSER_LIMIT && depth(stored.as_bytes()) > PARSER_LIMIT
}

/// Removes the values that do not match the schema from both objects. Returns `None` if the update introduces such
/// a value.
fn drop_stored_mismatches(
    body_type: &ExpectedBodyKind<'_>,
    mut object: Value,
    mut current: Value,
) -> Option<NormalizedUpdate> {
    let stored_mismatches = body_type.schema.coerce(&mut current);
    if stored_mismatches.is_empty() {
        return None;
    }

    let mismatches = body_type.schema.coerce(&mut object);
    if mismatches.iter().any(|mismatch| !stored_mismatches.contains(mismatch)) {
        return None;
    }

    let warnings = mismatches
        .iter()
        .map(|(path, _)| format!("{path}: removed, the stored value was malformed"))
        .collect();
    Some(NormalizedUpdate { object, current, warnings })
}
