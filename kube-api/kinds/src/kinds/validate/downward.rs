//! Validates downward API references (`fieldRef` and `resourceFieldRef`).

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::{ErrorList, FieldPath, names, text};

/// The pod fields that the downward API can expose as environment variables.
pub(super) const ENV_FIELDS: &[&str] = &[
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
pub(super) const VOLUME_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

pub(super) fn validate_field_ref(
    errors: &mut ErrorList,
    reference: &Value,
    path: &FieldPath<'_>,
    supported: &[&str],
) {
    if !errors.required(reference, path, "apiVersion") || !errors.required(reference, path, "fieldPath") {
        return;
    }
    let field = text(reference, "fieldPath");
    if let Some(reason) = field_path_error(text(reference, "apiVersion"), field) {
        return errors.add(FieldError::invalid(
            path.child("fieldPath"),
            field,
            format!("error converting fieldPath: {reason}"),
        ));
    }
    match field.strip_suffix("']").and_then(|field| field.split_once("['")) {
        Some(("metadata.labels", key)) => errors.add_invalid(path, key, names::label_key(key)),
        Some(("metadata.annotations", key)) => {
            let key = key.to_lowercase();
            errors.add_invalid(path, &key, names::label_key(&key));
        }
        _ => errors.check_supported(&path.child("fieldPath"), field, supported),
    }
}

/// Returns the error if `field` is not a valid pod field path for any use.
fn field_path_error(version: &str, field: &str) -> Option<String> {
    const OTHER_FIELDS: &[&str] = &["spec.restartPolicy", "spec.schedulerName", "status.phase"];
    match field.strip_suffix("']").and_then(|field| field.split_once("['")) {
        _ if version != "v1" => Some(format!("unsupported pod version: {version}")),
        Some(("metadata.labels" | "metadata.annotations", _)) => None,
        Some(_) => Some(format!("field label does not support subscript: {field}")),
        None if [ENV_FIELDS, VOLUME_FIELDS, OTHER_FIELDS].iter().any(|known| known.contains(&field)) => None,
        None => Some(format!("field label not supported: {field}")),
    }
}

/// The container resources that the downward API can expose, followed by their allowed divisors.
const RESOURCES: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

const CPU_DIVISORS: [&str; 2] = ["1m", "1"];

const BYTE_DIVISORS: [&str; 13] =
    ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// Validates a `resourceFieldRef`. In a volume (`in_volume`), `containerName` is required.
pub(super) fn validate_resource_field_ref(
    errors: &mut ErrorList,
    reference: &Value,
    path: &FieldPath<'_>,
    in_volume: bool,
) {
    let resource = text(reference, "resource");
    let is_hugepages = resource
        .split_once('.')
        .is_some_and(|(list, name)| matches!(list, "limits" | "requests") && name.starts_with("hugepages-"));
    if in_volume && text(reference, "containerName").is_empty() {
        errors.add(FieldError::required(path.child("containerName"), ""));
    } else if errors.required(reference, path, "resource") && !RESOURCES.contains(&resource) && !is_hugepages
    {
        errors.add(FieldError::not_supported(path.child("resource"), resource, RESOURCES));
    }
    let Ok(divisor) = text(reference, "divisor").parse::<Quantity>() else { return };
    let (units, called): (&[&str], _) = match resource.split_once('.').map_or("", |(_, name)| name) {
        "cpu" => (&CPU_DIVISORS, "cpu"),
        "memory" => (&BYTE_DIVISORS, "memory"),
        "ephemeral-storage" => (&BYTE_DIVISORS, "local ephemeral storage"),
        _ if is_hugepages => (&BYTE_DIVISORS, "hugepages"),
        _ => return,
    };
    if divisor.nanos() != 0 && !units.contains(&divisor.to_string().as_str()) {
        let listed = if units.len() == 2 { units.join(" and ") } else { units.join(", ") };
        let detail = format!("only divisor's values {listed} are supported with the {called} resource");
        errors.add(FieldError::invalid(path.child("divisor"), resource, detail));
    }
}
