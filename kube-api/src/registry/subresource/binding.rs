//! The `pods/binding` subresource, which assigns a pod to a node.

use std::collections::BTreeMap;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::kinds::metadata;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::Value;

use super::{SubresourceResponse, created_status};
use crate::policy::admission::{Operation, Review, WebhookVisibleMetadata};
use crate::registry::{ExpectedBodyKind, PodBinding, Registry, ResourceRequestContext};

pub(super) async fn bind(
    registry: &Registry,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    mut binding: Value,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let catalog = registry.catalog();
    let kind = catalog.kinds.by_kind("", "v1", "Binding").unwrap_or(&subject.kind);
    let context = subject.admission_context(&options.admission);
    let review = Review { kind, ..subject.review(Operation::Create, options.dry_run, &context) };

    registry
        .admission
        .admit(&*registry.reader, &review, &mut binding, None, &mut WebhookVisibleMetadata::default())
        .await?;
    body_type.fail_if_invalid(&subject.name, validate(&binding))?;
    registry
        .admission
        .validate(&*registry.reader, &review, Some(&binding), None, &WebhookVisibleMetadata::default())
        .await?;
    let pod_binding = PodBinding {
        node: text(&binding, "/target/name").to_owned(),
        uid: meta(&binding, "uid").to_owned(),
        resource_version: meta(&binding, "resourceVersion").to_owned(),
        labels: string_map(&binding, "/metadata/labels"),
        annotations: string_map(&binding, "/metadata/annotations"),
    };
    registry.bind_pod(subject, &pod_binding, options).await?;
    Ok(created_status())
}

fn string_map(binding: &Value, pointer: &str) -> BTreeMap<String, String> {
    let map = binding.pointer(pointer).and_then(Value::as_object).into_iter().flatten();
    map.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// Validates the Binding, so that it cannot make the pod invalid.
fn validate(binding: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    match text(binding, "/target/kind") {
        "" | "Node" => {}
        other => errors.push(FieldError::not_supported("target.kind", other, &["Node", "<empty>"])),
    }
    match text(binding, "/target/name") {
        "" => errors.push(FieldError::required("target.name", "")),
        node => {
            let messages = names::dns1123_subdomain(node).into_iter();
            errors.extend(messages.map(|c| FieldError::invalid("target.name", node, c)));
        }
    }
    errors.extend(metadata::validate_labels(binding.at("/metadata/labels"), "metadata.labels"));
    errors
        .extend(metadata::validate_annotations(binding.at("/metadata/annotations"), "metadata.annotations"));
    errors
}
