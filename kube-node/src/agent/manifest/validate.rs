//! What is wrong with a static pod. Pure.
//!
//! No API server is asked: the pod may be what brings it up, and its answer about a mirror has been through admission, so that a LimitRange could end the
//! control plane. These checks are of what the node would misread; [`Config::static_pod_validator`](crate::Config::static_pod_validator) brings the rest.

use std::collections::BTreeSet;

use kube_api_values::quantity::Quantity;
use serde_json::Value;

type Checked = Result<(), String>;

/// Fields that take one of a few words, wherever they are.
const WORDS: &[(&str, &[&str])] = &[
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

/// Fields that name objects of the API, which a node may not read for a static pod.
const REFERENCES: &[(&[&str], &str)] = &[
    (&["serviceAccountName", "serviceAccount", "serviceAccountToken"], "serviceaccounts"),
    (&["secret", "secretRef", "secretKeyRef", "imagePullSecrets"], "secrets"),
    (&["configMap", "configMapRef", "configMapKeyRef"], "configmaps"),
    (&["persistentVolumeClaim", "ephemeral"], "persistentvolumeclaims"),
    (&["resourceClaims"], "resourceclaims"),
    (&["csi"], "csidrivers"),
    (&["clusterTrustBundle"], "clustertrustbundles"),
    (&["podCertificate"], "podcertificates"),
];

/// Fields whose keys are the user's.
const MAPS: [&str; 3] = ["nodeSelector", "matchLabels", "options"];

/// Refuses what no API server would take, as far as this node would stumble over it.
pub(super) fn check(pod: &Value) -> Checked {
    let spec = pod.get("spec").ok_or("spec: Required value")?;
    let name = pod["metadata"]["name"]
        .as_str()
        .filter(|name| !name.is_empty())
        .ok_or("metadata.name: Required value")?;
    for (field, name) in
        [("name", name), ("namespace", pod["metadata"]["namespace"].as_str().unwrap_or("default"))]
    {
        if !is_name(name) {
            return Err(format!("metadata.{field}: Invalid value: {name:?}"));
        }
    }
    if !items(&spec["ephemeralContainers"]).is_empty() {
        return Err("spec.ephemeralContainers: Forbidden: cannot be set on create".to_owned());
    }
    walk("spec", spec)?;
    containers(spec)
}

fn walk(path: &str, value: &Value) -> Checked {
    match value {
        Value::Array(items) => {
            items.iter().enumerate().try_for_each(|(at, item)| walk(&format!("{path}[{at}]"), item))
        }
        Value::Object(fields) => {
            fields.iter().try_for_each(|(name, value)| field(&format!("{path}.{name}"), name, value))
        }
        _ => Ok(()),
    }
}

fn field(path: &str, name: &str, value: &Value) -> Checked {
    let is_unset = value == "" && !matches!(name, "sizeLimit" | "divisor");
    if MAPS.contains(&name) || is_unset || value.as_array().is_some_and(Vec::is_empty) {
        return Ok(());
    }
    if let Some((_, resource)) = REFERENCES.iter().find(|(fields, _)| fields.contains(&name)) {
        return Err(format!("{path}: static pods may not reference {resource}"));
    }
    let words = WORDS.iter().find(|(field, _)| *field == name);
    if words.is_some_and(|(_, words)| !words.iter().any(|word| value == word)) {
        return Err(format!("{path}: Unsupported value: {value}"));
    }
    let within = |least: i64, most: i64| match value.as_i64() {
        Some(number) if (least..=most).contains(&number) => Ok(()),
        _ => Err(format!("{path}: Invalid value: {value}: must be between {least} and {most}, inclusive")),
    };
    match name {
        "resources" => resources(path, value),
        "overhead" => amounts(path, value),
        "sizeLimit" | "divisor" => quantity(path, value).map(drop),
        "containerPort" => within(1, 65535),
        "hostPort" => within(0, 65535),
        "runAsUser" | "runAsGroup" | "fsGroup" => within(0, i32::MAX.into()),
        "seccompProfile" | "appArmorProfile" => {
            let is_known =
                ["Localhost", "RuntimeDefault", "Unconfined"].iter().any(|word| value["type"] == *word);
            is_known.then_some(()).ok_or_else(|| format!("{path}.type: Unsupported value: {}", value["type"]))
        }
        _ => walk(path, value),
    }
}

fn quantity(path: &str, value: &Value) -> Result<Quantity, String> {
    match value.as_str().unwrap_or_default().parse::<Quantity>() {
        Ok(amount) if amount.nanos() >= 0 => Ok(amount),
        Ok(_) => Err(format!("{path}: Invalid value: {value}: must be greater than or equal to 0")),
        Err(error) => Err(format!("{path}: Invalid value: {value}: {error}")),
    }
}

fn amounts(path: &str, list: &Value) -> Checked {
    for (name, amount) in list.as_object().into_iter().flatten() {
        let path = format!("{path}[{name}]");
        let is_standard =
            matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        if !is_standard && !name.contains('/') {
            return Err(format!(
                "{path}: Invalid value: {name:?}: must be a standard resource for containers"
            ));
        }
        quantity(&path, amount)?;
    }
    Ok(())
}

fn resources(path: &str, resources: &Value) -> Checked {
    amounts(&format!("{path}.limits"), &resources["limits"])?;
    amounts(&format!("{path}.requests"), &resources["requests"])?;
    for (name, limit) in resources["limits"].as_object().into_iter().flatten() {
        let Some(request) = resources["requests"].get(name) else { continue };
        if quantity(path, request)? > quantity(path, limit)? {
            return Err(format!(
                "{path}.requests: Invalid value: {request}: must be less than or equal to {name} limit of {limit}"
            ));
        }
    }
    Ok(())
}

fn containers(spec: &Value) -> Checked {
    if items(&spec["containers"]).is_empty() {
        return Err("spec.containers: Required value".to_owned());
    }
    let (mut volumes, mut names) = (BTreeSet::new(), BTreeSet::new());
    for name in items(&spec["volumes"]).iter().map(name_of) {
        if !is_name(name) || !volumes.insert(name) {
            return Err(format!("spec.volumes: Invalid value: {name:?} as a name"));
        }
    }
    for container in items(&spec["initContainers"]).iter().chain(items(&spec["containers"])) {
        let name = name_of(container);
        if !is_name(name) || !names.insert(name) {
            return Err(format!("spec.containers: Invalid value: {name:?} as a name"));
        }
        if container["image"].as_str().unwrap_or_default().is_empty() {
            return Err(format!("spec.containers: Required value: an image for {name:?}"));
        }
        if let Some(volume) =
            items(&container["volumeMounts"]).iter().map(name_of).find(|name| !volumes.contains(name))
        {
            return Err(format!("spec.volumes: Not found: {volume:?}, which {name:?} mounts"));
        }
    }
    Ok(())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn name_of(item: &Value) -> &str {
    item["name"].as_str().unwrap_or_default()
}

/// Whether names of objects may look like this.
fn is_name(text: &str) -> bool {
    let is_inner = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    let ends = text.bytes().next().zip(text.bytes().last());
    text.len() <= 253
        && ends.is_some_and(|(first, last)| is_inner(first) && is_inner(last))
        && text.bytes().all(|c| is_inner(c) || c == b'-' || c == b'.')
}
