//! Validates static pods. Does no I/O.
//!
//! Validation does not involve the API server. The pod may be the API server itself, and mirror pods go
//! through admission, so a LimitRange could otherwise stop the control plane. These checks cover what the
//! kubelet would misinterpret; [`Config::static_pod_validator`](crate::Config::static_pod_validator) adds
//! full validation.
//!
//! Most checks walk the spec as JSON and go by the field's name, because the same fields occur in all kinds of
//! containers, volumes and probes.

use std::{collections::BTreeSet, ops::RangeInclusive};

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube_api_values::{names, quantity::Quantity};
use serde_json::Value;

use super::error::{FieldError, ManifestError};

/// Enum fields and their allowed values, matched by field name at any depth.
const ENUM_FIELDS: &[(&str, &[&str])] = &[
    ("dnsPolicy", &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"]),
    ("fsGroupChangePolicy", &["Always", "OnRootMismatch"]),
    ("imagePullPolicy", &["Always", "IfNotPresent", "Never"]),
    ("mountPropagation", &["Bidirectional", "HostToContainer", "None"]),
    ("procMount", &["Default", "Unmasked"]),
    ("protocol", &["SCTP", "TCP", "UDP"]),
    ("pullPolicy", &["Always", "IfNotPresent", "Never"]),
    ("recursiveReadOnly", &["Disabled", "Enabled", "IfPossible"]),
    ("restartPolicy", &["Always", "OnFailure", "Never", "NotRequired", "RestartContainer"]),
    ("scheme", &["HTTP", "HTTPS"]),
    ("supplementalGroupsPolicy", &["Merge", "Strict"]),
    ("terminationMessagePolicy", &["File", "FallbackToLogsOnError"]),
];

/// Fields that reference API objects, which a node is not authorized to read for a static pod.
const API_REFERENCE_FIELDS: &[(&[&str], &str)] = &[
    (&["serviceAccountName", "serviceAccount", "serviceAccountToken"], "serviceaccounts"),
    (&["secret", "secretRef", "secretKeyRef", "imagePullSecrets"], "secrets"),
    (&["configMap", "configMapRef", "configMapKeyRef"], "configmaps"),
    (&["persistentVolumeClaim", "ephemeral"], "persistentvolumeclaims"),
    (&["resourceClaims"], "resourceclaims"),
    (&["csi"], "csidrivers"),
    (&["clusterTrustBundle"], "clustertrustbundles"),
    (&["podCertificate"], "podcertificates"),
];

/// Map fields with user-defined keys, which are not validated.
const FREE_FORM_MAPS: [&str; 3] = ["nodeSelector", "matchLabels", "options"];

const MAX_PORT: i64 = 65535;
const MAX_USER_OR_GROUP_ID: i64 = i32::MAX as i64;

/// Rejects a pod that the API server would reject and that the kubelet could not run correctly.
pub(super) fn check(pod: &Pod) -> Result<(), ManifestError> {
    let Some(spec) = &pod.spec else { return Err(FieldError::required("spec").into()) };
    validate_metadata(pod)?;
    if spec.ephemeral_containers.as_ref().is_some_and(|containers| !containers.is_empty()) {
        return Err(FieldError::new("spec.ephemeralContainers", "Forbidden: cannot be set on create").into());
    }

    validate_value("spec", &serde_json::to_value(spec)?)?;
    validate_containers(spec)?;
    Ok(())
}

fn validate_metadata(pod: &Pod) -> Result<(), FieldError> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    if name.is_empty() {
        return Err(FieldError::required("metadata.name"));
    }
    if !is_valid_name(name) {
        return Err(FieldError::new("metadata.name", format!("Invalid value: {name:?}")));
    }

    if let Some(namespace) = &pod.metadata.namespace
        && !is_valid_name(namespace)
    {
        return Err(FieldError::new("metadata.namespace", format!("Invalid value: {namespace:?}")));
    }
    Ok(())
}

/// Validates every field in and below `value`.
fn validate_value(path: &str, value: &Value) -> Result<(), FieldError> {
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                validate_value(&format!("{path}[{index}]"), item)?;
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                validate_field(&format!("{path}.{name}"), name, field)?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn validate_field(path: &str, name: &str, value: &Value) -> Result<(), FieldError> {
    // An empty string or list means that a field is unset, but an empty quantity is invalid.
    let is_quantity = matches!(name, "sizeLimit" | "divisor");
    let is_unset = (value == "" && !is_quantity) || value.as_array().is_some_and(Vec::is_empty);
    if is_unset || FREE_FORM_MAPS.contains(&name) {
        return Ok(());
    }

    if let Some((_, resource)) = API_REFERENCE_FIELDS.iter().find(|(fields, _)| fields.contains(&name)) {
        return Err(FieldError::new(path, format!("static pods may not reference {resource}")));
    }
    if let Some((_, allowed)) = ENUM_FIELDS.iter().find(|(field, _)| *field == name) {
        validate_enum(path, value, allowed)?;
    }

    match name {
        "resources" => validate_resources(path, value),
        "overhead" => validate_resource_list(path, value),
        "sizeLimit" | "divisor" => parse_quantity(path, value).map(drop),
        "containerPort" => validate_range(path, value, 1..=MAX_PORT),
        "hostPort" => validate_range(path, value, 0..=MAX_PORT),
        "runAsUser" | "runAsGroup" | "fsGroup" => validate_range(path, value, 0..=MAX_USER_OR_GROUP_ID),
        "seccompProfile" | "appArmorProfile" => validate_enum(
            &format!("{path}.type"),
            &value["type"],
            &["Localhost", "RuntimeDefault", "Unconfined"],
        ),
        _ => validate_value(path, value),
    }
}

fn validate_enum(path: &str, value: &Value, allowed: &[&str]) -> Result<(), FieldError> {
    if value.as_str().is_some_and(|value| allowed.contains(&value)) {
        return Ok(());
    }
    Err(FieldError::new(path, format!("Unsupported value: {value}")))
}

fn validate_range(path: &str, value: &Value, range: RangeInclusive<i64>) -> Result<(), FieldError> {
    if value.as_i64().is_some_and(|number| range.contains(&number)) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    Err(FieldError::new(path, format!("Invalid value: {value}: must be between {min} and {max}, inclusive")))
}

fn parse_quantity(path: &str, value: &Value) -> Result<Quantity, FieldError> {
    match value.as_str().unwrap_or_default().parse::<Quantity>() {
        Ok(amount) if amount.nanos() >= 0 => Ok(amount),
        Ok(_) => {
            Err(FieldError::new(path, format!("Invalid value: {value}: must be greater than or equal to 0")))
        }
        Err(error) => Err(FieldError::new(path, format!("Invalid value: {value}: {error}"))),
    }
}

fn validate_resource_list(path: &str, list: &Value) -> Result<(), FieldError> {
    let Some(amounts) = list.as_object() else { return Ok(()) };
    for (name, amount) in amounts {
        let path = format!("{path}[{name}]");

        // The name of an extended resource has a domain, as in `example.com/gpu`.
        let is_standard =
            matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        if !is_standard && !name.contains('/') {
            let detail = format!("Invalid value: {name:?}: must be a standard resource for containers");
            return Err(FieldError::new(path, detail));
        }
        parse_quantity(&path, amount)?;
    }
    Ok(())
}

fn validate_resources(path: &str, resources: &Value) -> Result<(), FieldError> {
    validate_resource_list(&format!("{path}.limits"), &resources["limits"])?;
    validate_resource_list(&format!("{path}.requests"), &resources["requests"])?;

    let Some(limits) = resources["limits"].as_object() else { return Ok(()) };
    for (name, limit) in limits {
        let Some(request) = resources["requests"].get(name) else { continue };
        if parse_quantity(path, request)? > parse_quantity(path, limit)? {
            let detail =
                format!("Invalid value: {request}: must be less than or equal to {name} limit of {limit}");
            return Err(FieldError::new(format!("{path}.requests"), detail));
        }
    }
    Ok(())
}

/// Checks that volumes and containers have valid and unique names, which become names of directories, and that
/// each container has an image and mounts only volumes that exist.
fn validate_containers(spec: &PodSpec) -> Result<(), FieldError> {
    if spec.containers.is_empty() {
        return Err(FieldError::required("spec.containers"));
    }

    let mut volume_names = BTreeSet::new();
    for volume in spec.volumes.iter().flatten() {
        let name = volume.name.as_str();
        let is_unique = volume_names.insert(name);
        if !is_unique || !is_valid_name(name) {
            return Err(FieldError::new("spec.volumes", format!("Invalid value: {name:?} as a name")));
        }
    }

    let mut container_names = BTreeSet::new();
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        let name = container.name.as_str();
        let is_unique = container_names.insert(name);
        if !is_unique || !is_valid_name(name) {
            return Err(FieldError::new("spec.containers", format!("Invalid value: {name:?} as a name")));
        }
        if container.image.as_deref().is_none_or(str::is_empty) {
            return Err(FieldError::new("spec.containers", format!("Required value: an image for {name:?}")));
        }

        for mount in container.volume_mounts.iter().flatten() {
            let volume = mount.name.as_str();
            if !volume_names.contains(volume) {
                return Err(FieldError::new(
                    "spec.volumes",
                    format!("Not found: {volume:?}, which {name:?} mounts"),
                ));
            }
        }
    }
    Ok(())
}

fn is_valid_name(text: &str) -> bool {
    names::dns1123_subdomain(text).is_empty()
}
