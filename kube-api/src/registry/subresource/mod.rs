//! Subresources with their own body kind: `Binding`, `Scale`, `Eviction` and `TokenRequest`. Their bodies
//! pass the usual kind and schema checks, and changes to the parent object go through the registry's common
//! update path.
//!
//! Subresources whose body is the parent object, such as `status`, are handled as ordinary updates
//! ([`kube_api_kinds::kinds::ResourceOrSubresource`]).

mod binding;
mod disruption;
mod eviction;
pub(crate) mod scale;
mod token_request;

use bytes::Bytes;
use kube_api_http::request::{Verb, WriteOptions};
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::map_mut;
use serde_json::Value;

use crate::policy::auth::Authenticator;
use crate::registry::{
    ExpectedBodyKind, PatchType, Registry, ResourceRequestContext, SubmittedObject, ensure_name_matches_url,
};

/// The body of a subresource request.
#[derive(Debug)]
pub(crate) enum SubresourceBody {
    Empty,
    Object(Decoded),
    Patch(PatchType, Bytes),
}

/// The response to a subresource request.
#[derive(Debug)]
pub(crate) struct SubresourceResponse {
    pub(crate) value: Value,
    pub(crate) created: bool,
    pub(crate) warnings: Vec<String>,
}

/// Handles a request for a subresource with its own body kind.
pub(crate) async fn handle(
    registry: &Registry,
    authenticator: &Authenticator,
    subject: &ResourceRequestContext,
    verb: &Verb,
    input: SubresourceBody,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let subresource = subject.kind.subresource(&subject.subresource).ok_or(Error::UnknownResource)?;
    if !subresource.verbs.iter().any(|v| v == verb.as_str()) {
        return Err(Error::MethodNotAllowed);
    }
    let body_type = ExpectedBodyKind::for_subresource(subresource)?;
    let body = match input {
        input if subject.subresource == "scale" => {
            return scale::handle(registry, subject, &body_type, input, options).await;
        }
        SubresourceBody::Object(mut body) => {
            // `Eviction` is the only kind that is accepted in an API version that is no longer served.
            if body.value.get("apiVersion").is_some_and(|version| version == "policy/v1beta1") {
                body.value["apiVersion"] = "policy/v1".into();
            }
            body
        }
        _ => return Err(Error::MethodNotAllowed),
    };
    let (object, warnings) = check_body(subject, &body_type, body.into(), options)?;
    let output = match (subject.kind.plural.as_ref(), subject.subresource.as_str()) {
        ("pods", "binding") => binding::bind(registry, subject, &body_type, object, options).await,
        ("pods", "eviction") => eviction::evict(registry, subject, object, options).await,
        ("serviceaccounts", "token") => {
            token_request::issue(registry, authenticator, subject, &body_type, object, options).await
        }
        _ => Err(Error::MethodNotAllowed),
    };
    output.map(|output| SubresourceResponse { warnings, ..output })
}

/// Checks a body against its schema and the name in the URL. Returns it with warnings.
fn check_body(
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    proposal: SubmittedObject,
    options: &WriteOptions,
) -> Result<(Value, Vec<String>)> {
    let (mut object, warnings) = body_type.normalize(proposal, options, &subject.recorder)?;
    ensure_name_matches_url(subject, &mut object)?;
    let map = map_mut(&mut object);
    map.insert("kind".to_owned(), body_type.kind.into());
    map.insert("apiVersion".to_owned(), body_type.api_version().into());
    Ok((object, warnings))
}

/// Returns the success `Status` that clients expect from `binding` and `eviction`.
fn created_status() -> SubresourceResponse {
    let value = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201,
    });
    SubresourceResponse { value, created: true, warnings: Vec::new() }
}
