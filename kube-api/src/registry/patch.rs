//! The `patch` verb. A patch is applied to the live object, and the result is written like any other update.

use bytes::Bytes;
use kube_api_http::request::WriteOptions;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::budget;
use kube_api_schema::decode::{self, MediaType};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::patch::{PatchError, json_patch, merge_patch, strategic_merge};
use kube_api_schema::schema::CheckError;
use serde_json::Value;

use super::{ExpectedBodyKind, Registry, ResourceRequestContext, SubmittedObject, WriteResult};

const UNKNOWN_PATCH_TYPE: &str = "the body of the request was in an unknown format - accepted media types include: \
    application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, \
    application/apply-patch+yaml";

/// The supported patch content types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PatchType {
    /// JSON Patch (RFC 6902).
    Json,
    /// JSON Merge Patch (RFC 7386).
    Merge,
    /// Kubernetes' strategic merge patch.
    Strategic,
    /// Server-side apply.
    Apply,
}

impl PatchType {
    /// Parses a `Content-Type` header, ignoring its parameters.
    pub(crate) fn from_content_type(header: &str) -> Result<Self> {
        let media_type = header.split(';').next().unwrap_or_default();
        match media_type.trim() {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" => Ok(Self::Merge),
            "application/strategic-merge-patch+json" => Ok(Self::Strategic),
            "application/apply-patch+yaml" => Ok(Self::Apply),
            _ => Err(Error::UnsupportedMediaType(UNKNOWN_PATCH_TYPE.to_owned())),
        }
    }
}

/// A patch that has produced an object. The error for a malformed result quotes it.
#[derive(Debug, Clone)]
pub(crate) struct AppliedPatch {
    patch_type: PatchType,
    body: Bytes,
}

impl AppliedPatch {
    /// Builds the error for a result that does not match its schema.
    pub(super) fn malformed_result_error(&self, error: &CheckError) -> Error {
        // Upstream has other words for a strategic merge patch. They do not name the field, so the decoder's follow.
        let detail = if self.patch_type == PatchType::Strategic
            && let CheckError::Mismatch(mismatch) = error
            && let Some(summary) = mismatch.converter_message()
        {
            format!("{summary} ({error})")
        } else {
            error.to_string()
        };

        // The error is about the patch and not about an object, so it has no kind or name.
        let errors = vec![FieldError::invalid("patch", String::from_utf8_lossy(&self.body), detail)];
        Error::Invalid { kind: String::new(), group: String::new(), name: String::new(), errors }
    }
}

impl Registry {
    /// Patches an object.
    pub(crate) async fn patch(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        patch_type: PatchType,
        patch: Bytes,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        if patch_type == PatchType::Apply {
            return self.apply(subject, part, &patch, options).await;
        }

        // `managedFields` are kept outside the object. Only a JSON Patch needs them present, to address them
        // by path.
        let needs_managed_fields = patch_type == PatchType::Json && may_touch_managed_fields(&patch);
        let body_type = ExpectedBodyKind::for_kind(&subject.kind);
        self.guaranteed_update(subject, part, options, |live| {
            let current = if needs_managed_fields { &live.to_full_object() } else { &live.object };
            apply(&body_type, &subject.name, current, patch_type, &patch)
        })
        .await
    }
}

/// Whether a JSON Patch may name `managedFields`. With an escape sequence, it can spell the name in other ways.
fn may_touch_managed_fields(patch: &[u8]) -> bool {
    std::str::from_utf8(patch).is_ok_and(|patch| patch.contains("managedFields") || patch.contains('\\'))
}

/// Applies a JSON, merge or strategic merge patch to an object.
pub(crate) fn apply(
    body_type: &ExpectedBodyKind<'_>,
    name: &str,
    current: &Value,
    patch_type: PatchType,
    patch: &Bytes,
) -> Result<SubmittedObject> {
    if patch_type == PatchType::Json {
        return apply_json_patch(body_type, name, current, patch);
    }

    let mut decoded = decode::decode(patch, MediaType::Json)
        .map_err(|error| error.to_request_error("error decoding patch: "))?;
    if !decoded.value.is_object() {
        return Err(Error::bad_request(
            "error decoding patch: json: cannot unmarshal into Go value of type map[string]interface {}",
        ));
    }

    let object = if patch_type == PatchType::Merge {
        let mut object = current.clone();
        merge_patch(&mut object, &decoded.value);
        object
    } else {
        normalize_strategic_patch(&mut decoded.value);
        strategic_merge(current, &decoded.value, &body_type.schema)
            .map_err(|error| patch_error(body_type, name, &error))?
    };
    let applied = AppliedPatch { patch_type, body: patch.clone() };
    Ok(SubmittedObject { duplicates: decoded.duplicates, patch: Some(applied), ..object.into() })
}

fn apply_json_patch(
    body_type: &ExpectedBodyKind<'_>,
    name: &str,
    current: &Value,
    patch: &Bytes,
) -> Result<SubmittedObject> {
    let received_bytes = patch.len();
    let patch = match decode::replace_invalid_unicode(patch) {
        Some(repaired) => Bytes::from(repaired),
        None => patch.clone(),
    };

    // `copy` operations can make a small patch grow the object without bound, hence the budget.
    let mut object = current.clone();
    let patched = budget::with_decode_budget(received_bytes, || json_patch(&mut object, &patch))?;
    patched.map_err(|error| patch_error(body_type, name, &error))?;
    let applied = AppliedPatch { patch_type: PatchType::Json, body: patch };
    Ok(SubmittedObject { patch: Some(applied), ..object.into() })
}

/// Upstream converts the result of a strategic merge patch straight to the type that the URL names, so the patch's
/// `kind` and `apiVersion` have no effect. Ansible relies on this when it sends a whole Deployment to `/scale`.
fn normalize_strategic_patch(patch: &mut Value) {
    if let Value::Object(fields) = patch {
        fields.retain(|key, value| !(matches!(key.as_str(), "kind" | "apiVersion") && value.is_string()));
    }
    convert_whole_floats(patch);
}

/// Turns numbers such as `2.0` into integers, as upstream's conversion of the patched object does.
fn convert_whole_floats(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for field in fields.values_mut() {
                convert_whole_floats(field);
            }
        }
        Value::Array(items) => {
            for item in items {
                convert_whole_floats(item);
            }
        }
        Value::Number(number) if number.is_f64() => {
            // A whole float prints without a fraction, so it parses if it is in range.
            if let Some(float) = number.as_f64()
                && let Ok(whole) = float.to_string().parse::<i64>()
            {
                *number = whole.into();
            }
        }
        _ => {}
    }
}

fn patch_error(body_type: &ExpectedBodyKind<'_>, name: &str, error: &PatchError) -> Error {
    match error {
        PatchError::TooMany { max, .. } => Error::TooLarge(*max),
        PatchError::Unprocessable(_) => {
            let cause = FieldError::invalid("patch", Value::Null, error.to_string());
            body_type.invalid_error(name, vec![cause])
        }
        other => Error::bad_request(other),
    }
}
