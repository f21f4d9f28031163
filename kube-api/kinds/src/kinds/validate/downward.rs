//! Validates downward API references (`fieldRef` and `resourceFieldRef`).

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::{ErrorList, FieldPath, names, text};

/// The pod fields that the downward API can expose as environment variables.
const ENV_FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// The pod fields that the downward API can expose as files in a volume.
const VOLUME_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

/// The pod fields that are valid in a `fieldPath`, although the downward API cannot expose them.
const OTHER_FIELDS: &[&str] = &["spec.restartPolicy", "spec.schedulerName", "status.phase"];

/// The container resources that the downward API can expose, besides huge pages.
const RESOURCES: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

const CPU_DIVISORS: &[&str] = &["1m", "1"];
const BYTE_DIVISORS: &[&str] =
    &["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// The place where the downward API exposes a value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum DownwardTarget {
    Env,
    Volume,
}

/// Validates a `fieldRef`.
pub(super) fn validate_field_ref(
    errors: &mut ErrorList,
    reference: &Value,
    path: &FieldPath<'_>,
    target: DownwardTarget,
) {
    if !errors.required(reference, path, "apiVersion") || !errors.required(reference, path, "fieldPath") {
        return;
    }

    let field = text(reference, "fieldPath");
    if let Some(reason) = field_path_error(text(reference, "apiVersion"), field) {
        errors.invalid(&path.child("fieldPath"), field, &format!("error converting fieldPath: {reason}"));
        return;
    }

    let supported = match target {
        DownwardTarget::Env => ENV_FIELDS,
        DownwardTarget::Volume => VOLUME_FIELDS,
    };
    match split_subscript(field) {
        Some(("metadata.labels", key)) => errors.add_invalid(path, key, names::label_key(key)),
        Some(("metadata.annotations", key)) => {
            let key = key.to_lowercase();
            errors.add_invalid(path, &key, names::label_key(&key));
        }
        _ => errors.check_supported(&path.child("fieldPath"), field, supported),
    }
}

/// Splits a field path such as `metadata.labels['app']` into the map and the key.
fn split_subscript(field: &str) -> Option<(&str, &str)> {
    field.strip_suffix("']")?.split_once("['")
}

/// Returns the error message if `field` is not a valid pod field path for any use.
fn field_path_error(version: &str, field: &str) -> Option<String> {
    if version != "v1" {
        return Some(format!("unsupported pod version: {version}"));
    }
    match split_subscript(field) {
        Some(("metadata.labels" | "metadata.annotations", _)) => None,
        Some(_) => Some(format!("field label does not support subscript: {field}")),
        None if [ENV_FIELDS, VOLUME_FIELDS, OTHER_FIELDS].iter().any(|known| known.contains(&field)) => None,
        None => Some(format!("field label not supported: {field}")),
    }
}

/// Validates a `resourceFieldRef`.
pub(super) fn validate_resource_field_ref(
    errors: &mut ErrorList,
    reference: &Value,
    path: &FieldPath<'_>,
    target: DownwardTarget,
) {
    let resource = text(reference, "resource");

    // A volume belongs to the whole pod, so it has no container to default to.
    if target == DownwardTarget::Volume && text(reference, "containerName").is_empty() {
        errors.add(FieldError::required(path.child("containerName"), ""));
    } else if resource.is_empty() {
        errors.add(FieldError::required(path.child("resource"), ""));
    } else if !is_huge_pages(resource) {
        errors.check_supported(&path.child("resource"), resource, RESOURCES);
    }

    if let Ok(divisor) = text(reference, "divisor").parse::<Quantity>() {
        validate_divisor(errors, divisor, resource, &path.child("divisor"));
    }
}

fn is_huge_pages(resource: &str) -> bool {
    resource.starts_with("limits.hugepages-") || resource.starts_with("requests.hugepages-")
}

/// Validates that a divisor is zero, which means unset, or one of the resource's units.
fn validate_divisor(errors: &mut ErrorList, divisor: Quantity, resource: &str, path: &FieldPath<'_>) {
    let (allowed, description) = match resource.split_once('.') {
        Some((_, "cpu")) => (CPU_DIVISORS, "cpu"),
        Some((_, "memory")) => (BYTE_DIVISORS, "memory"),
        Some((_, "ephemeral-storage")) => (BYTE_DIVISORS, "local ephemeral storage"),
        _ if is_huge_pages(resource) => (BYTE_DIVISORS, "hugepages"),
        _ => return,
    };
    if divisor.nanos() == 0 || allowed.contains(&divisor.to_string().as_str()) {
        return;
    }

    let listed = if allowed.len() == 2 { allowed.join(" and ") } else { allowed.join(", ") };
    let detail = format!("only divisor's values {listed} are supported with the {description} resource");
    errors.add(FieldError::invalid(path, resource, detail));
}
