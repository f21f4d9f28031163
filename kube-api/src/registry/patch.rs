//! The `patch` verb.

use bytes::Bytes;
use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::budget;
use kube_api_schema::decode;
use kube_api_schema::decode::MediaType;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::patch::{PatchError, json_patch, merge_patch, strategic_merge};
use serde_json::Value;

use super::{ExpectedBodyKind, Registry, ResourceRequestContext, SubmittedObject, WriteResult};

/// The supported patch content types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PatchType {
    Json,
    Merge,
    Strategic,
    /// Server-side apply.
    Apply,
}

impl PatchType {
    pub(crate) fn from_content_type(header: &str) -> Result<Self> {
        match header.split(';').next().unwrap_or_default().trim() {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" => Ok(Self::Merge),
            "application/strategic-merge-patch+json" => Ok(Self::Strategic),
            "application/apply-patch+yaml" => Ok(Self::Apply),
            _ => Err(Error::UnsupportedMediaType(
                "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, application/apply-patch+yaml".to_owned(),
            )),
        }
    }
}

impl Registry {
    /// Patches an object.
    pub(crate) async fn patch(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        patch: (PatchType, Bytes),
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        if patch.0 == PatchType::Apply {
            return self.apply(subject, part, &patch.1, options).await;
        }
        let body_type = ExpectedBodyKind::for_kind(&subject.kind);
        // `managedFields` are kept outside the object. Only a JSON Patch needs them present, to address them
        // by path.
        let needs_managed_fields = patch.0 == PatchType::Json && may_touch_managed_fields(&patch.1);
        let make = |live: &LiveObject| {
            let whole = needs_managed_fields.then(|| live.to_full_object());
            let current = whole.as_ref().unwrap_or(&live.object);
            apply(&body_type, &subject.name, current, patch.0, &patch.1)
        };
        self.guaranteed_update(subject, part, options, make).await
    }
}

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
        let mut object = current.clone();
        let received = patch.len();
        let patch = &decode::replace_invalid_unicode(patch).map_or_else(|| patch.clone(), Bytes::from);
        budget::with_decode_budget(received, || json_patch(&mut object, patch))?
            .map_err(|e| patch_error(body_type, name, &e))?;
        return Ok(SubmittedObject { patch: Some(patch.clone()), ..object.into() });
    }
    let mut body =
        decode::decode(patch, MediaType::Json).map_err(|e| e.to_request_error("error decoding patch: "))?;
    if !body.value.is_object() {
        return Err(Error::bad_request(
            "error decoding patch: json: cannot unmarshal into Go value of type map[string]interface {}",
        ));
    }
    let object = if patch_type == PatchType::Merge {
        let mut object = current.clone();
        merge_patch(&mut object, &body.value);
        object
    } else {
        normalize_strategic_patch(&mut body.value);
        strategic_merge(current, &body.value, &body_type.schema)
            .map_err(|e| patch_error(body_type, name, &e))?
    };
    Ok(SubmittedObject { duplicates: body.duplicates, patch: Some(patch.clone()), ..object.into() })
}

/// Upstream converts the result of a strategic merge patch straight to the type that the URL names, so the patch's
/// `kind` and `apiVersion` have no effect. Ansible relies on this when it sends a whole Deployment to `/scale`.
fn normalize_strategic_patch(patch: &mut Value) {
    if let Value::Object(fields) = patch {
        fields.retain(|key, value| !(matches!(key.as_str(), "kind" | "apiVersion") && value.is_string()));
    }
    convert_whole_floats(patch);
}

/// Turns numbers such as `2.0` into integers, as the same conversion does.
fn convert_whole_floats(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(convert_whole_floats),
        Value::Array(items) => items.iter_mut().for_each(convert_whole_floats),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok()) {
                *number = whole.into();
            }
        }
        _ => {}
    }
}

fn patch_error(body_type: &ExpectedBodyKind<'_>, name: &str, error: &PatchError) -> Error {
    match error {
        PatchError::TooMany { max, .. } => Error::TooLarge(*max),
        PatchError::Unprocessable(_) => Error::Invalid {
            kind: body_type.kind.to_owned(),
            group: body_type.group.to_owned(),
            name: name.to_owned(),
            errors: vec![kube_api_schema::field::FieldError::invalid(
                "patch",
                Value::Null,
                error.to_string(),
            )],
        },
        other => Error::bad_request(other),
    }
}
