//! Patching.

use bytes::Bytes;
use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_schema::budget;
use kube_api_schema::decode;
use kube_api_schema::decode::MediaType;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::patch::{PatchError, json_patch, merge_patch, strategic_merge};
use kube_api_storage::request::WriteOptions;
use serde_json::Value;

use super::{Form, Proposal, Registry, Subject, Written};

/// The kinds of patches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PatchType {
    Json,
    Merge,
    Strategic,
    /// A configuration for server-side apply.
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
    /// Changes an object by a patch.
    pub(crate) async fn patch(
        &self,
        subject: &Subject,
        part: Part,
        patch: (PatchType, Bytes),
        options: &WriteOptions,
    ) -> Result<Written> {
        if patch.0 == PatchType::Apply {
            return self.apply(subject, part, &patch.1, options).await;
        }
        let form = Form::of(&subject.kind);
        // Owners are kept apart from the object, and only this patch addresses what must be there.
        let names_owners = patch.0 == PatchType::Json && names_owners(&patch.1);
        let make = |live: &Live| {
            let whole = names_owners.then(|| live.whole());
            let current = whole.as_ref().unwrap_or(&live.object);
            apply(&form, &subject.name, current, patch.0, &patch.1)
        };
        self.change(subject, part, options, make).await
    }
}

fn names_owners(patch: &[u8]) -> bool {
    std::str::from_utf8(patch).is_ok_and(|patch| patch.contains("managedFields") || patch.contains('\\'))
}

/// What a patch makes of an object.
pub(crate) fn apply(
    form: &Form<'_>,
    name: &str,
    current: &Value,
    patch_type: PatchType,
    patch: &Bytes,
) -> Result<Proposal> {
    if patch_type == PatchType::Json {
        let mut object = current.clone();
        budget::decoding(patch.len(), || json_patch(&mut object, patch))?
            .map_err(|e| refused(form, name, &e))?;
        return Ok(Proposal { patch: Some(patch.clone()), ..object.into() });
    }
    let body = decode::decode(patch, MediaType::Json)
        .map_err(|e| Error::undecodable("error decoding patch: ", &e))?;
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
        strategic_merge(current, &body.value, &form.schema).map_err(|e| refused(form, name, &e))?
    };
    Ok(Proposal { duplicates: body.duplicates, patch: Some(patch.clone()), ..object.into() })
}

fn refused(form: &Form<'_>, name: &str, error: &PatchError) -> Error {
    match error {
        PatchError::TooMany { max, .. } => Error::TooLarge(*max),
        PatchError::Unprocessable(_) => Error::Invalid {
            kind: form.kind.to_owned(),
            group: form.group.to_owned(),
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
