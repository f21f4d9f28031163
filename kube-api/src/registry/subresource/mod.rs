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
use serde_json::{Value, json};

use crate::policy::admission::{Review, WebhookVisibleMetadata};
use crate::policy::auth::Authenticator;
use crate::registry::{
    ExpectedBodyKind, PatchType, Registry, ResourceRequestContext, SubmittedObject, ensure_name_matches_url,
};

/// The body of a subresource request.
#[derive(Debug)]
pub(crate) enum SubresourceBody {
    /// A `get` has no body.
    Empty,
    /// The body of a `create` or an `update`.
    Object(Decoded),
    Patch(PatchType, Bytes),
}

/// The response to a subresource request.
#[derive(Debug)]
pub(crate) struct SubresourceResponse {
    pub(crate) value: Value,
    /// Whether the status code is 201 instead of 200.
    pub(crate) created: bool,
    pub(crate) warnings: Vec<String>,
}

/// Handles a request for a subresource with its own body kind.
pub(crate) async fn handle(
    registry: &Registry,
    authenticator: &Authenticator,
    subject: &ResourceRequestContext,
    verb: &Verb,
    body: SubresourceBody,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let subresource = subject.kind.subresource(&subject.subresource).ok_or(Error::UnknownResource)?;
    if !subresource.verbs.iter().any(|supported| supported == verb.as_str()) {
        return Err(Error::MethodNotAllowed);
    }

    // Only a Scale can be read and patched. The other kinds are just created.
    let body_type = ExpectedBodyKind::for_subresource(subresource)?;
    if subject.subresource == "scale" {
        return scale::handle(registry, subject, &body_type, body, options).await;
    }
    let SubresourceBody::Object(mut body) = body else { return Err(Error::MethodNotAllowed) };

    // `Eviction` is the only kind that is accepted in an API version that is no longer served.
    if body.value["apiVersion"] == "policy/v1beta1" {
        body.value["apiVersion"] = "policy/v1".into();
    }
    let (object, warnings) = check_body(subject, &body_type, body.into(), options)?;

    let response = match (subject.kind.plural.as_ref(), subject.subresource.as_str()) {
        ("pods", "binding") => binding::bind(registry, subject, &body_type, object, options).await?,
        ("pods", "eviction") => eviction::evict(registry, subject, object, options).await?,
        ("serviceaccounts", "token") => {
            token_request::issue(registry, authenticator, subject, &body_type, object, options).await?
        }
        _ => return Err(Error::MethodNotAllowed),
    };
    Ok(SubresourceResponse { warnings, ..response })
}

/// Checks a body against its schema and the name in the URL. Returns it with warnings.
fn check_body(
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    submitted: SubmittedObject,
    options: &WriteOptions,
) -> Result<(Value, Vec<String>)> {
    let (mut object, warnings) = body_type.normalize(submitted, options, &subject.recorder)?;
    ensure_name_matches_url(subject, &mut object)?;

    // The client may omit the type, but admission and the response need it.
    let fields = map_mut(&mut object);
    fields.insert("kind".to_owned(), body_type.kind.into());
    fields.insert("apiVersion".to_owned(), body_type.api_version().into());
    Ok((object, warnings))
}

/// Runs mutating admission for a body that is not stored, and so has no old object or `managedFields`.
async fn run_mutating_admission(registry: &Registry, review: &Review<'_>, body: &mut Value) -> Result<()> {
    let mut metadata = WebhookVisibleMetadata::default();
    registry.admission.admit(&*registry.reader, review, body, None, &mut metadata).await?;
    Ok(())
}

/// Runs validating admission for a body that is not stored.
async fn run_validating_admission(registry: &Registry, review: &Review<'_>, body: &Value) -> Result<()> {
    let metadata = WebhookVisibleMetadata::default();
    registry.admission.validate(&*registry.reader, review, Some(body), None, &metadata).await?;
    Ok(())
}

/// Returns the success `Status` that clients expect from `binding` and `eviction`.
fn created_status() -> SubresourceResponse {
    let value = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "code": 201,
    });
    SubresourceResponse { value, created: true, warnings: Vec::new() }
}
