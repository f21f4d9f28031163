//! Which secrets the pods of a service account may use, once an annotation of the account says that they are limited.
//!
//! As upstream: what volumes and variables of containers of every sort name has to be among the account's `secrets`, and what images are
//! pulled with among its `imagePullSecrets`. Secrets within projected volumes are not looked at.

use kube_api_schema::object::{meta, text};
use serde_json::Value;

use crate::policy::auth::{What, of_pod};

const LIMITED: &str = "/metadata/annotations/kubernetes.io~1enforce-mountable-secrets";
const DEBUGGERS: (&str, &str) = ("ephemeralContainers", "ephemeral container");
const CONTAINERS: [(&str, &str); 3] =
    [("initContainers", "init container"), ("containers", "container"), DEBUGGERS];

/// Whether a pod uses secrets at all.
pub(super) fn uses_secrets(pod: &Value) -> bool {
    let mut found = false;
    of_pod(&pod["spec"], &mut |what, _| found |= what == What::Secret);
    found
}

/// Why a pod may not be as it is, in upstream's words; of a pod that is `running` only those who debug it are new.
pub(super) fn refusal(account: &Value, pod: &Value, running: bool) -> Option<String> {
    if !matches!(text(account, LIMITED), "1" | "t" | "T" | "true" | "True" | "TRUE") {
        return None;
    }
    let (spec, owner) = (&pod["spec"], meta(account, "name"));
    let has = |list: &str, name: &str| items(account, list).any(|one| text(one, "/name") == name);
    let found = if running { of_containers(spec, &[DEBUGGERS]) } else { of_creation(spec) };
    if let Some((user, secret)) = found.into_iter().find(|(_, secret)| !has("secrets", secret)) {
        return Some(format!(
            "{user} secret.secretName={secret:?} is not allowed because service account {owner} does not reference that secret"
        ));
    }
    let mut pulls = items(spec, "imagePullSecrets").map(|one| text(one, "/name")).enumerate();
    let (at, name) = pulls.find(|(_, name)| !running && !has("imagePullSecrets", name))?;
    Some(format!(
        "imagePullSecrets[{at}].name={name:?} is not allowed because service account {owner} does not reference that imagePullSecret"
    ))
}

fn items<'v>(value: &'v Value, key: &str) -> impl Iterator<Item = &'v Value> {
    value.get(key).and_then(Value::as_array).into_iter().flatten()
}

/// Who uses which secret in a new pod.
fn of_creation(spec: &Value) -> Vec<(String, &str)> {
    let volumes = items(spec, "volumes").map(|volume| text(volume, "/secret/secretName"));
    let volumes = volumes.filter(|name| !name.is_empty()).map(|name| ("volume with".to_owned(), name));
    volumes.chain(of_containers(spec, &CONTAINERS)).collect()
}

fn of_containers<'v>(spec: &'v Value, lists: &[(&str, &str)]) -> Vec<(String, &'v str)> {
    let mut found = Vec::new();
    for (list, sort) in lists {
        for container in items(spec, list) {
            let user = format!("{sort} {} with", text(container, "/name"));
            for variable in items(container, "env") {
                let what = format!("{user} envVar {} referencing", text(variable, "/name"));
                found.push((what, text(variable, "/valueFrom/secretKeyRef/name")));
            }
            let all = items(container, "envFrom").map(|source| text(source, "/secretRef/name"));
            found.extend(all.map(|secret| (format!("{user} envFrom referencing"), secret)));
        }
    }
    found.retain(|(_, secret)| !secret.is_empty());
    found
}
