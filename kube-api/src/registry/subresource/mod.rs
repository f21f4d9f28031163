//! Subresources that take objects of their own: a `Binding`, a `Scale`, an `Eviction`, a `TokenRequest`. Each body goes the way of every
//! other (right kind, right shape, checked), and what it does to the parent ends in the registry's one path for changes.
//!
//! Subresources that take the parent are parts of it ([`kube_api_kinds::kinds::Part`]), and no business of this module.

mod binding;
mod disruption;
mod eviction;
pub(crate) mod scale;
mod token_request;

use bytes::Bytes;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::map_mut;
use kube_api_storage::request::{Verb, WriteOptions};
use serde_json::Value;

use crate::policy::auth::Authenticator;
use crate::registry::{Form, PatchType, Proposal, Registry, Subject, address};

/// What a request brings.
#[derive(Debug)]
pub(crate) enum Input {
    Nothing,
    Object(Decoded),
    Patch(PatchType, Bytes),
}

/// What it gets.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) value: Value,
    pub(crate) created: bool,
    pub(crate) warnings: Vec<String>,
}

/// Carries out a request for a subresource that is no part of its object.
pub(crate) async fn handle(
    registry: &Registry,
    authenticator: &Authenticator,
    subject: &Subject,
    verb: &Verb,
    input: Input,
    options: &WriteOptions,
) -> Result<Output> {
    let part = subject.kind.subresource(&subject.subresource).ok_or(Error::UnknownResource)?;
    if !part.verbs.iter().any(|v| v == verb.as_str()) {
        return Err(Error::MethodNotAllowed);
    }
    let form = Form::of_part(part)?;
    let body = match input {
        input if subject.subresource == "scale" => {
            return scale::handle(registry, subject, &form, input, options).await;
        }
        Input::Object(mut body) => {
            // The one object that is taken in a version which is served no more.
            if body.value.get("apiVersion").is_some_and(|version| version == "policy/v1beta1") {
                body.value["apiVersion"] = "policy/v1".into();
            }
            body
        }
        _ => return Err(Error::MethodNotAllowed),
    };
    let (object, warnings) = checked(subject, &form, body.into(), options)?;
    let output = match (subject.kind.plural.as_ref(), subject.subresource.as_str()) {
        ("pods", "binding") => binding::bind(registry, subject, &form, object, options).await,
        ("pods", "eviction") => eviction::evict(registry, subject, object, options).await,
        ("serviceaccounts", "token") => {
            token_request::issue(registry, authenticator, subject, &form, object, options).await
        }
        _ => Err(Error::MethodNotAllowed),
    };
    output.map(|output| Output { warnings, ..output })
}

/// A proposal in the shape of its kind, about the object that the address names; and warnings.
fn checked(
    subject: &Subject,
    form: &Form<'_>,
    proposal: Proposal,
    options: &WriteOptions,
) -> Result<(Value, Vec<String>)> {
    let (mut object, warnings) = form.shape(proposal, options)?;
    address(subject, &mut object)?;
    let map = map_mut(&mut object);
    map.insert("kind".to_owned(), form.kind.into());
    map.insert("apiVersion".to_owned(), form.api_version().into());
    Ok((object, warnings))
}

/// The answer to a write that clients expect from `binding` and `eviction`.
fn done() -> Output {
    let value = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201,
    });
    Output { value, created: true, warnings: Vec::new() }
}
