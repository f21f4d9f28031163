//! The `scale` subresource: exposes a resource's replica count as an `autoscaling/v1` Scale.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_kinds::kinds::scale::{set_replicas, to_scale, with_scale};
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, meta};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{SubresourceBody, SubresourceResponse, check_body};
use crate::registry::{
    ApplyConfiguration, ExpectedBodyKind, PatchType, Registry, ResourceRequestContext, SubmittedObject,
    apply_patch,
};

pub(super) async fn handle(
    registry: &Registry,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    input: SubresourceBody,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let respond = |object: &Value, warnings| {
        let mut value = to_scale(&subject.kind, object);
        body_type.schema.coerce(&mut value);
        SubresourceResponse { value, created: false, warnings }
    };
    if let SubresourceBody::Empty = input {
        let current = registry.get(subject).await?.value(&subject.kind)?;
        return Ok(respond(&current, Vec::new()));
    }
    let mut warnings = Vec::new();
    let make = |live: &LiveObject| -> Result<SubmittedObject> {
        let current = &live.object;
        let desired = match &input {
            SubresourceBody::Patch(PatchType::Apply, body) => {
                let config = ApplyConfiguration::decode(body_type, body, options)?;
                warnings = config.warnings;
                return apply_scale(registry, subject, body_type, live, &config.value, options);
            }
            SubresourceBody::Empty => to_scale(&subject.kind, current).into(),
            SubresourceBody::Object(body) => body.clone().into(),
            SubresourceBody::Patch(patch_type, patch) => {
                apply_patch(body_type, &subject.name, &to_scale(&subject.kind, current), *patch_type, patch)?
            }
        };
        let (desired, schema_warnings) = check_body(subject, body_type, desired, options)?;
        warnings = schema_warnings;
        with_replicas(subject, body_type, current, &desired).map(Into::into)
    };
    let written =
        registry.guaranteed_update(subject, ResourceOrSubresource::MainResource, options, make).await?;
    warnings.extend_from_slice(&written.warnings);
    Ok(respond(&written.object(), warnings))
}

/// Applies a Scale with server-side apply, making the applier a manager of the parent's replicas field.
fn apply_scale(
    registry: &Registry,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    live: &LiveObject,
    scale: &Value,
    options: &WriteOptions,
) -> Result<SubmittedObject> {
    // Validate the Scale as usual, although only the fields that it sets are applied.
    with_replicas(subject, body_type, &live.object, scale)?;
    let mut config = json!({"metadata": {"name": subject.name, "namespace": subject.namespace}});
    if let Some(count) = scale.at("/spec/replicas").and_then(Value::as_i64) {
        set_replicas(&mut config, &subject.kind.strategy.scale().spec, count);
    }
    registry.merge_applied(subject, ResourceOrSubresource::MainResource, Some(live), &config, options)
}

/// Returns the parent object with the Scale's replica count and preconditions.
fn with_replicas(
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    current: &Value,
    desired: &Value,
) -> Result<Value> {
    let count = desired.at("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    if count < 0 {
        let error = FieldError::invalid("spec.replicas", count, "must be greater than or equal to 0");
        body_type.fail_if_invalid(&subject.name, vec![error])?;
    }
    let mut object = with_scale(&subject.kind, current, desired);
    let metadata = field_mut(&mut object, "metadata");
    for key in ["resourceVersion", "uid"] {
        let given = meta(desired, key);
        if !given.is_empty() {
            metadata.insert(key.to_owned(), given.into());
        }
    }
    Ok(object)
}
