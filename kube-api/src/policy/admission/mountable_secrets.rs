//! Limits the Secrets that a ServiceAccount's pods may use, if the account has the
//! `kubernetes.io/enforce-mountable-secrets` annotation.
//!
//! As upstream, Secrets in volumes and in the environment of any container must be listed in the account's
//! `secrets`, and image pull secrets in its `imagePullSecrets`. Secrets in projected volumes are not checked.

use kube_api_schema::object::{meta, text};
use serde_json::Value;

use crate::policy::auth::{VertexType, visit_pod_references};

const ENFORCE_ANNOTATION: &str = "/metadata/annotations/kubernetes.io~1enforce-mountable-secrets";
const EPHEMERAL_CONTAINERS: (&str, &str) = ("ephemeralContainers", "ephemeral container");
const CONTAINERS: [(&str, &str); 3] =
    [("initContainers", "init container"), ("containers", "container"), EPHEMERAL_CONTAINERS];

/// Whether a pod references any Secret.
pub(super) fn uses_secrets(pod: &Value) -> bool {
    let mut found = false;
    visit_pod_references(&pod["spec"], &mut |what, _| found |= what == VertexType::Secret);
    found
}

/// Returns upstream's denial message if a pod uses a Secret that the account does not list. If `is_update` is
/// set, only ephemeral containers are checked.
pub(super) fn denial_reason(account: &Value, pod: &Value, is_update: bool) -> Option<String> {
    if !matches!(text(account, ENFORCE_ANNOTATION), "1" | "t" | "T" | "true" | "True" | "TRUE") {
        return None;
    }
    let spec = &pod["spec"];
    let account_name = meta(account, "name");
    let has = |list: &str, name: &str| items(account, list).any(|reference| text(reference, "/name") == name);
    let found = if is_update {
        container_secret_references(spec, &[EPHEMERAL_CONTAINERS])
    } else {
        pod_secret_references(spec)
    };
    if let Some((location, secret)) = found.into_iter().find(|(_, secret)| !has("secrets", secret)) {
        return Some(format!(
            "{location} secret.secretName={secret:?} is not allowed because service account {account_name} does not reference that secret"
        ));
    }
    let mut pull_secrets =
        items(spec, "imagePullSecrets").map(|reference| text(reference, "/name")).enumerate();
    let (at, name) = pull_secrets.find(|(_, name)| !is_update && !has("imagePullSecrets", name))?;
    Some(format!(
        "imagePullSecrets[{at}].name={name:?} is not allowed because service account {account_name} does not reference that imagePullSecret"
    ))
}

fn items<'v>(value: &'v Value, key: &str) -> impl Iterator<Item = &'v Value> {
    value.get(key).and_then(Value::as_array).into_iter().flatten()
}

/// Returns each Secret reference in a new pod, with a description of where it occurs.
fn pod_secret_references(spec: &Value) -> Vec<(String, &str)> {
    let volumes = items(spec, "volumes").map(|volume| text(volume, "/secret/secretName"));
    let volumes = volumes.filter(|name| !name.is_empty()).map(|name| ("volume with".to_owned(), name));
    volumes.chain(container_secret_references(spec, &CONTAINERS)).collect()
}

fn container_secret_references<'v>(spec: &'v Value, lists: &[(&str, &str)]) -> Vec<(String, &'v str)> {
    let mut found = Vec::new();
    for (list, container_type) in lists {
        for container in items(spec, list) {
            let location = format!("{container_type} {} with", text(container, "/name"));
            for variable in items(container, "env") {
                let what = format!("{location} envVar {} referencing", text(variable, "/name"));
                found.push((what, text(variable, "/valueFrom/secretKeyRef/name")));
            }
            let all = items(container, "envFrom").map(|source| text(source, "/secretRef/name"));
            found.extend(all.map(|secret| (format!("{location} envFrom referencing"), secret)));
        }
    }
    found.retain(|(_, secret)| !secret.is_empty());
    found
}
