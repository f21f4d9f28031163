//! Decodes request bodies.

use bytes::Bytes;
use kube_api_http::request::{DeleteOptions, SupportedEncodings, Verb};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::decode;
use kube_api_schema::decode::{DecodeError, Decoded, MediaType};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::map_mut;
use kube_api_schema::schema;
use kube_api_schema::schema::FieldValidation;

use super::call::ApiRequest;
use crate::policy::audit::SubmittedIdentity;
use crate::registry::{PatchType, SubmittedObject};

/// Returns the request's patch type, or an error if the kind does not support it.
pub(super) fn patch_type(call: &ApiRequest, kind: &Kind) -> Result<PatchType> {
    let patch = PatchType::from_content_type(call.content_type());
    if matches!(patch, Ok(PatchType::Strategic) | Err(_)) && !kind.rules.lifecycle().strategic_merge {
        return Err(Error::UnsupportedMediaType(
            "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml".to_owned(),
        ));
    }
    patch
}

/// The number of bytes of an undecodable body that its error shows.
const EXCERPT_BYTES: usize = 30;

/// Decodes a request body that must be an object of the given kind.
pub(super) fn parse(call: &ApiRequest, kind: &str, body: &Bytes) -> Result<Decoded> {
    let cause = match decode::decode(body, body_media_type(call, call.offer)?) {
        Ok(mut object) if object.value.is_object() || object.value.is_null() => {
            map_mut(&mut object.value);
            audit_identity(call, &object);
            return Ok(object);
        }
        Ok(_) => DecodeError::Json("the body is not an object".to_owned()),
        Err(DecodeError::TooLarge) => return Err(Error::TooComplex),
        Err(error) => error,
    };

    let prefix = decode_error_prefix(&cause);
    let excerpt = excerpt(body);
    Err(Error::BadRequest(format!(
        "the object provided is unrecognized (must be of type {kind}): {prefix}{cause} ({excerpt})"
    )))
}

fn decode_error_prefix(error: &DecodeError) -> &'static str {
    if matches!(error, DecodeError::Json(_)) { "couldn't get version/kind; json parse error: " } else { "" }
}

/// Returns the start of a body, in hexadecimal unless it looks like a JSON object.
fn excerpt(body: &[u8]) -> String {
    let (start, rest) = body.split_at(body.len().min(EXCERPT_BYTES));
    let text = match start {
        [] => "<empty>".to_owned(),
        [b'{', ..] => String::from_utf8_lossy(start).into_owned(),
        _ => hex::encode(start),
    };
    if rest.is_empty() { text } else { text + " ..." }
}

fn audit_identity(call: &ApiRequest, object: &Decoded) {
    if let Some(identity) = call.parts.extensions.get::<SubmittedIdentity>() {
        identity.record(&object.value);
    }
}

/// Decodes the body of an update, leaving `managedFields` unparsed. A body with duplicate keys is decoded in
/// full, to determine which value wins.
pub(super) fn parse_update(call: &ApiRequest, kind: &str, body: &Bytes) -> Result<SubmittedObject> {
    let split = match MediaType::from_content_type(call.content_type()) {
        Some(MediaType::Json) => decode::decode_splitting_managed_fields(body).ok(),
        Some(MediaType::Protobuf) if call.offer.protobuf => {
            decode::decode_protobuf_splitting_managed_fields(body)
        }
        _ => None,
    };
    match split {
        Some((object, given)) if object.duplicates.is_empty() && object.value.is_object() => {
            audit_identity(call, &object);
            Ok(SubmittedObject { client_managed_fields: given, ..object.into() })
        }
        _ => parse(call, kind, body).map(SubmittedObject::from),
    }
}

/// Returns the format of the body, which must be among the offered ones.
fn body_media_type(call: &ApiRequest, offer: SupportedEncodings) -> Result<MediaType> {
    let media = MediaType::from_content_type(call.content_type()).filter(|media| match media {
        MediaType::Protobuf => offer.protobuf,
        MediaType::Cbor => offer.cbor,
        _ => true,
    });
    media.ok_or_else(|| {
        Error::UnsupportedMediaType(format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            offer.media_types()
        ))
    })
}

/// Parses the `DeleteOptions`, including the fields that webhooks and policies see.
pub(super) fn delete_options(call: &ApiRequest, body: &Bytes) -> Result<DeleteOptions> {
    let submitted =
        if body.is_empty() { preconditions_in_query(call) } else { Some(decode_delete_options(call, body)?) };
    let mut options = DeleteOptions::parse(&call.query(), submitted.as_ref())?;

    let given = &mut options.admission.given;
    if let Some(seconds) = options.grace {
        given.insert("gracePeriodSeconds".to_owned(), seconds.into());
    }
    if let Some(policy) = &options.propagation {
        given.insert("propagationPolicy".to_owned(), policy.as_str().into());
    }
    if let Some(orphan) = options.orphan {
        given.insert("orphanDependents".to_owned(), orphan.into());
    }
    if let Some(submitted) = &submitted
        && let Some(preconditions) = submitted.get("preconditions")
    {
        given.insert("preconditions".to_owned(), preconditions.clone());
    }
    Ok(options)
}

/// Returns the `uid` and `resourceVersion` parameters as `DeleteOptions`. For a collection, they are list options.
fn preconditions_in_query(call: &ApiRequest) -> Option<serde_json::Value> {
    let query = call.query();
    let given = ["uid", "resourceVersion"]
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), query.get(name).filter(|text| !text.is_empty())?.into())));
    let given = serde_json::Map::from_iter(given);

    (call.info.verb == Verb::Delete && !given.is_empty()).then(|| serde_json::json!({"preconditions": given}))
}

/// Decodes a `DeleteOptions` body in any API version, since all are identical. Malformed fields are errors,
/// because they may be preconditions.
fn decode_delete_options(call: &ApiRequest, body: &Bytes) -> Result<serde_json::Value> {
    const DEFINITION: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
    let offer = SupportedEncodings { protobuf: true, ..call.offer };
    let Decoded { mut value, duplicates } = decode::decode(body, body_media_type(call, offer)?)
        .map_err(|error| error.to_request_error(decode_error_prefix(&error)))?;
    if value.is_null() {
        value = serde_json::json!({});
    }
    if value.get("kind").is_some_and(|kind| kind != "" && kind != "DeleteOptions") {
        return Err(Error::bad_request("decoded object cannot be converted to DeleteOptions"));
    }
    if let Some(definition) = schema::builtin(kube_api_schema::Level::V1_35, DEFINITION) {
        definition.check(&mut value, &duplicates, FieldValidation::Ignore).map_err(Error::bad_request)?;
    }
    Ok(value)
}
