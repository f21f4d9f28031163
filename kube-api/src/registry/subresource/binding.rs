//! The `pods/binding` subresource, which assigns a pod to a node.

use std::collections::BTreeMap;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::kinds::metadata::{validate_annotations, validate_labels};
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::Value;

use super::{SubresourceResponse, created_status, run_mutating_admission, run_validating_admission};
use crate::policy::admission::{Operation, Review};
use crate::registry::{ExpectedBodyKind, PodBinding, Registry, ResourceRequestContext};

/// Admits and validates a Binding, and then binds its pod.
pub(super) async fn bind(
    registry: &Registry,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    mut binding: Value,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    // The object under review is a Binding, although the URL names a pod.
    let catalog = registry.catalog();
    let kind = catalog.kinds.by_kind("", "v1", "Binding").unwrap_or(&subject.kind);
    let context = subject.admission_context(&options.admission);
    let review = Review { kind, ..subject.review(Operation::Create, options.dry_run, &context) };

    run_mutating_admission(registry, &review, &mut binding).await?;
    body_type.fail_if_invalid(&subject.name, validate(&binding))?;
    run_validating_admission(registry, &review, &binding).await?;

    let pod_binding = PodBinding {
        node: text(&binding, "/target/name").to_owned(),
        uid: precondition(&binding, "uid"),
        resource_version: precondition(&binding, "resourceVersion"),
        labels: string_map(&binding, "/metadata/labels"),
        annotations: string_map(&binding, "/metadata/annotations"),
    };
    registry.bind_pod(subject, &pod_binding, options).await?;
    Ok(created_status())
}

/// Returns the value that the Binding requires in a metadata field of its pod, if it requires one.
fn precondition(binding: &Value, field: &str) -> Option<String> {
    let value = meta(binding, field);
    if value.is_empty() { None } else { Some(value.to_owned()) }
}

/// Validates the Binding, so that it cannot make the pod invalid.
fn validate(binding: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();

    let kind = text(binding, "/target/kind");
    if !matches!(kind, "" | "Node") {
        errors.push(FieldError::not_supported("target.kind", kind, &["Node", "<empty>"]));
    }

    let node = text(binding, "/target/name");
    if node.is_empty() {
        errors.push(FieldError::required("target.name", ""));
    } else {
        for message in names::dns1123_subdomain(node) {
            errors.push(FieldError::invalid("target.name", node, message));
        }
    }

    errors.extend(validate_labels(binding.at("/metadata/labels"), "metadata.labels"));
    errors.extend(validate_annotations(binding.at("/metadata/annotations"), "metadata.annotations"));
    errors
}

fn string_map(binding: &Value, pointer: &str) -> BTreeMap<String, String> {
    let Some(Value::Object(map)) = binding.at(pointer) else { return BTreeMap::new() };
    map.iter().filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}
