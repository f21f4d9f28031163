//! What the body of a request says.

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_kinds::notes;
use kube_api_schema::decode;
use kube_api_schema::decode::{Decoded, MediaType};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::schema;
use kube_api_schema::schema::FieldValidation;
use kube_api_storage::request::{DeleteOptions, Offer};

use super::call::Call;
use crate::registry::{PatchType, Proposal};

/// The kind of a patch, if objects of this kind take it.
pub(super) fn patch_type(call: &Call, kind: &Kind) -> Result<PatchType> {
    let patch = PatchType::from_content_type(call.content_type())?;
    if patch == PatchType::Strategic && !kind.strategy.lifecycle().strategic_merge {
        return Err(Error::UnsupportedMediaType(
            "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml".to_owned(),
        ));
    }
    Ok(patch)
}

/// A request's body as a value.
pub(super) fn parse(call: &Call, body: &Bytes) -> Result<Decoded> {
    decoded(call, call.offer, body)
}

/// The same for an object that takes the place of another. Where a key comes twice, only reading all of it tells what is left.
pub(super) fn replacement(call: &Call, body: &Bytes) -> Result<Proposal> {
    let is_json = MediaType::from_content_type(call.content_type()) == Some(MediaType::Json);
    match is_json.then(|| decode::parted(body)) {
        Some(Ok((object, given))) if object.duplicates.is_empty() => Ok(Proposal { given, ..object.into() }),
        _ => parse(call, body).map(Proposal::from),
    }
}

/// The value of a body that may be in any of the formats that are offered.
fn decoded(call: &Call, offer: Offer, body: &Bytes) -> Result<Decoded> {
    let media = MediaType::from_content_type(call.content_type()).filter(|media| match media {
        MediaType::Protobuf => offer.protobuf,
        MediaType::Cbor => offer.cbor,
        _ => true,
    });
    let media = media.ok_or_else(|| {
        Error::UnsupportedMediaType(format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            offer.media_types()
        ))
    })?;
    decode::decode(body, media).map_err(|error| Error::undecodable("", &error))
}

/// The options of a deletion, which admission is told, too.
pub(super) fn delete_options(call: &Call, body: &Bytes) -> Result<DeleteOptions> {
    let said = (!body.is_empty()).then(|| said_options(call, body)).transpose()?;
    let options = DeleteOptions::parse(&call.query(), said.as_ref())?;
    notes::keep_options([
        ("gracePeriodSeconds", options.grace.map(Into::into)),
        ("propagationPolicy", options.propagation.clone().map(Into::into)),
        ("orphanDependents", options.orphan.map(Into::into)),
        ("preconditions", said.and_then(|said| said.get("preconditions").cloned())),
    ]);
    Ok(options)
}

/// They may be of any version, since they are the same in all; what is malformed must not be overlooked where it may be a precondition.
fn said_options(call: &Call, body: &Bytes) -> Result<serde_json::Value> {
    const DEFINITION: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
    let offer = Offer { protobuf: true, ..call.offer };
    let Decoded { mut value, duplicates } = decoded(call, offer, body)?;
    if value.get("kind").is_some_and(|kind| kind != "" && kind != "DeleteOptions") {
        return Err(Error::bad_request("decoded object cannot be converted to DeleteOptions"));
    }
    if let Some(definition) = schema::builtin(DEFINITION) {
        definition.check(&mut value, &duplicates, FieldValidation::Ignore).map_err(Error::bad_request)?;
    }
    Ok(value)
}
