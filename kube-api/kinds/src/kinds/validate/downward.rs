//! What the downward API tells containers about their pod.

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::{Errors, Path, names, text};

/// Fields of the pod that the downward API offers to environment variables.
pub(super) const FIELDS: &[&str] = &[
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

/// Fields of the pod that the downward API offers to files.
pub(super) const FILE_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

pub(super) fn field_reference(errors: &mut Errors, reference: &Value, path: &Path<'_>, supported: &[&str]) {
    if !errors.required(reference, path, "apiVersion") || !errors.required(reference, path, "fieldPath") {
        return;
    }
    let field = text(reference, "fieldPath");
    if let Some(why) = unreadable(text(reference, "apiVersion"), field) {
        return errors.add(FieldError::invalid(
            path.to("fieldPath"),
            field,
            format!("error converting fieldPath: {why}"),
        ));
    }
    match field.strip_suffix("']").and_then(|field| field.split_once("['")) {
        Some(("metadata.labels", key)) => errors.complaints(path, key, names::label_key(key)),
        Some(("metadata.annotations", key)) => {
            let key = key.to_lowercase();
            errors.complaints(path, &key, names::label_key(&key));
        }
        _ => errors.supported(&path.to("fieldPath"), field, supported),
    }
}

/// Why a field is none that can be asked of pods at all.
fn unreadable(version: &str, field: &str) -> Option<String> {
    const OTHERS: &[&str] = &["spec.restartPolicy", "spec.schedulerName", "status.phase"];
    match field.strip_suffix("']").and_then(|field| field.split_once("['")) {
        _ if version != "v1" => Some(format!("unsupported pod version: {version}")),
        Some(("metadata.labels" | "metadata.annotations", _)) => None,
        Some(_) => Some(format!("field label does not support subscript: {field}")),
        None if [FIELDS, FILE_FIELDS, OTHERS].iter().any(|known| known.contains(&field)) => None,
        None => Some(format!("field label not supported: {field}")),
    }
}

/// Resources of a container that can be told to it, and units to count them in.
const RESOURCES: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

const CPU_UNITS: [&str; 2] = ["1m", "1"];

const BYTE_UNITS: [&str; 13] =
    ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// `in_file`: which container is meant must be said.
pub(super) fn resource_reference(errors: &mut Errors, reference: &Value, path: &Path<'_>, in_file: bool) {
    let resource = text(reference, "resource");
    let huge = resource
        .split_once('.')
        .is_some_and(|(list, name)| matches!(list, "limits" | "requests") && name.starts_with("hugepages-"));
    if in_file && text(reference, "containerName").is_empty() {
        errors.add(FieldError::required(path.to("containerName"), ""));
    } else if errors.required(reference, path, "resource") && !RESOURCES.contains(&resource) && !huge {
        errors.add(FieldError::not_supported(path.to("resource"), resource, RESOURCES));
    }
    let Ok(divisor) = text(reference, "divisor").parse::<Quantity>() else { return };
    let (units, called): (&[&str], _) = match resource.split_once('.').map_or("", |(_, name)| name) {
        "cpu" => (&CPU_UNITS, "cpu"),
        "memory" => (&BYTE_UNITS, "memory"),
        "ephemeral-storage" => (&BYTE_UNITS, "local ephemeral storage"),
        _ if huge => (&BYTE_UNITS, "hugepages"),
        _ => return,
    };
    if divisor.nanos() != 0 && !units.contains(&divisor.to_string().as_str()) {
        let listed = if units.len() == 2 { units.join(" and ") } else { units.join(", ") };
        let detail = format!("only divisor's values {listed} are supported with the {called} resource");
        errors.add(FieldError::invalid(path.to("divisor"), resource, detail));
    }
}
