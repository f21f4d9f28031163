//! Decodes request bodies: objects, patch types and `DeleteOptions`. The registry checks an object against its
//! schema later.

use bytes::Bytes;
use kube_api_http::request::{DeleteOptions, SupportedEncodings, Verb};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::Level;
use kube_api_schema::decode::{self, DecodeError, Decoded, MediaType};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::schema::{self, FieldValidation};
use serde_json::{Map, Value, json};

use super::call::ApiRequest;
use crate::policy::audit::SubmittedIdentity;
use crate::registry::{PatchType, SubmittedObject};

/// The number of bytes of an undecodable body that its error shows.
const EXCERPT_BYTES: usize = 30;

/// The name of the OpenAPI definition of `DeleteOptions`.
const DELETE_OPTIONS_SCHEMA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";

/// Decodes a request body that must be an object of the given kind. `null` counts as an empty object.
pub(super) fn parse(call: &ApiRequest, kind: &str, body: &Bytes) -> Result<Decoded> {
    let media_type = body_media_type(call, call.offer)?;
    let mut decoded = match decode::decode(body, media_type) {
        Ok(decoded) => decoded,
        Err(DecodeError::TooLarge) => return Err(Error::TooComplex),
        Err(error) => return Err(unrecognized_body_error(kind, body, &error)),
    };

    if decoded.value.is_null() {
        decoded.value = json!({});
    }
    if !decoded.value.is_object() {
        let cause = DecodeError::Json("the body is not an object".to_owned());
        return Err(unrecognized_body_error(kind, body, &cause));
    }

    audit_identity(call, &decoded);
    Ok(decoded)
}

/// Decodes the body of an update, leaving `managedFields` unparsed where the format allows it.
pub(super) fn parse_update(call: &ApiRequest, kind: &str, body: &Bytes) -> Result<SubmittedObject> {
    let split = match MediaType::from_content_type(call.content_type()) {
        Some(MediaType::Json) => decode::decode_splitting_managed_fields(body).ok(),
        Some(MediaType::Protobuf) if call.offer.protobuf => {
            decode::decode_protobuf_splitting_managed_fields(body)
        }
        _ => None,
    };
    if let Some((decoded, client_managed_fields)) = split
        && decoded.duplicates.is_empty()
        && decoded.value.is_object()
    {
        audit_identity(call, &decoded);
        return Ok(SubmittedObject { client_managed_fields, ..decoded.into() });
    }

    // Decoding the body in full reports its errors, and determines which value of a duplicate key wins.
    parse(call, kind, body).map(SubmittedObject::from)
}

/// Returns the request's patch type, or an error if the kind does not support it.
pub(super) fn patch_type(call: &ApiRequest, kind: &Kind) -> Result<PatchType> {
    let patch_type = PatchType::from_content_type(call.content_type());

    // The error for an unknown type is replaced too, because it lists the accepted ones.
    if matches!(patch_type, Ok(PatchType::Strategic) | Err(_)) && !kind.rules.lifecycle().strategic_merge {
        return Err(unsupported_media_type(
            "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
        ));
    }
    patch_type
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

/// Returns the `uid` and `resourceVersion` parameters as `DeleteOptions`, if there are any.
fn preconditions_in_query(call: &ApiRequest) -> Option<Value> {
    // For a collection, they are list options.
    if call.info.verb != Verb::Delete {
        return None;
    }

    let query = call.query();
    let mut preconditions = Map::new();
    for name in ["uid", "resourceVersion"] {
        let value = query.text(name);
        if !value.is_empty() {
            preconditions.insert(name.to_owned(), value.into());
        }
    }

    if preconditions.is_empty() {
        return None;
    }
    Some(json!({"preconditions": preconditions}))
}

/// Decodes a `DeleteOptions` body in any API version, since all are identical.
fn decode_delete_options(call: &ApiRequest, body: &Bytes) -> Result<Value> {
    // `DeleteOptions` is a built-in type, so it has a protobuf encoding even if the deleted kind has none.
    let media_type = body_media_type(call, SupportedEncodings { protobuf: true, ..call.offer })?;
    let Decoded { mut value, duplicates } = decode::decode(body, media_type)
        .map_err(|error| error.to_request_error(decode_error_prefix(&error)))?;

    if value.is_null() {
        value = json!({});
    }
    if value.get("kind").is_some_and(|kind| kind != "" && kind != "DeleteOptions") {
        return Err(Error::bad_request("decoded object cannot be converted to DeleteOptions"));
    }

    // Malformed fields are errors, because they may be preconditions.
    if let Some(definition) = schema::builtin(Level::V1_35, DELETE_OPTIONS_SCHEMA) {
        definition.check(&mut value, &duplicates, FieldValidation::Ignore).map_err(Error::bad_request)?;
    }
    Ok(value)
}

/// Returns the format of the body, which must be among the offered ones.
fn body_media_type(call: &ApiRequest, offer: SupportedEncodings) -> Result<MediaType> {
    if let Some(media_type) = MediaType::from_content_type(call.content_type()) {
        let is_offered = match media_type {
            MediaType::Protobuf => offer.protobuf,
            MediaType::Cbor => offer.cbor,
            _ => true,
        };
        if is_offered {
            return Ok(media_type);
        }
    }
    Err(unsupported_media_type(&offer.media_types()))
}

/// Tells the request's audit event which object was submitted, so that it need not decode the body again.
fn audit_identity(call: &ApiRequest, object: &Decoded) {
    if let Some(identity) = call.parts.extensions.get::<SubmittedIdentity>() {
        identity.record(&object.value);
    }
}

fn unsupported_media_type(accepted: &str) -> Error {
    Error::UnsupportedMediaType(format!(
        "the body of the request was in an unknown format - accepted media types include: {accepted}"
    ))
}

fn unrecognized_body_error(kind: &str, body: &[u8], cause: &DecodeError) -> Error {
    let prefix = decode_error_prefix(cause);
    let excerpt = excerpt(body);
    Error::BadRequest(format!(
        "the object provided is unrecognized (must be of type {kind}): {prefix}{cause} ({excerpt})"
    ))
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
