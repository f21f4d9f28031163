//! The `ServiceAccount` admission plugin: assigns each pod a ServiceAccount from its namespace, and mounts
//! the account's token as a projected volume.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{Admission, Operation, Review, mountable_secrets};

const DEFAULT_ACCOUNT: &str = "default";
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME_NAME_PREFIX: &str = "kube-api-access-";
/// The file mode and the token lifetime of the projected volume. Both are upstream's.
const VOLUME_FILE_MODE: u32 = 0o644;
const TOKEN_EXPIRATION_SECONDS: u32 = 3607;

#[derive(Debug)]
pub(super) struct ServiceAccount {
    /// Whether the server issues service account tokens. If not, as in tests, pods are admitted without
    /// waiting for the `default` ServiceAccount.
    pub(super) has_tokens: bool,
}

#[async_trait]
impl Admission for ServiceAccount {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "pods") || is_ephemeral_containers_update(review)
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        if is_ephemeral_containers_update(review) {
            return Ok(());
        }
        if is_mirror(object) {
            return match mirror_pod_denial(object) {
                Some(detail) => Err(Error::forbidden(review.target(), detail)),
                None => Ok(()),
            };
        }

        let name = match text(object, "/spec/serviceAccountName") {
            "" => DEFAULT_ACCOUNT.to_owned(),
            given => given.to_owned(),
        };
        let account = self.get_account(review, &name, lookup).await?;

        let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) else { return Ok(()) };
        spec["serviceAccountName"] = name.as_str().into();
        spec["serviceAccount"] = name.as_str().into();

        if spec.field("imagePullSecrets").is_none()
            && let Some(secrets) = account.field("imagePullSecrets")
            && secrets.is_array()
        {
            spec["imagePullSecrets"] = secrets.clone();
        }

        // The pod's setting takes precedence over the account's.
        if automount_setting(spec).or(automount_setting(&account)).unwrap_or(true) {
            let volume = token_volume_name(spec, lookup);
            mount_token(spec, &volume);
        }
        Ok(())
    }

    /// Limits a pod to its ServiceAccount's mountable secrets, if the account enforces them.
    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(pod) = object else { return Ok(()) };
        if is_mirror(pod) || !mountable_secrets::uses_secrets(pod) {
            return Ok(());
        }

        let account = self.get_account(review, text(pod, "/spec/serviceAccountName"), lookup).await?;
        if !mountable_secrets::is_enforced(&account) {
            return Ok(());
        }

        let denial = if is_ephemeral_containers_update(review) {
            mountable_secrets::ephemeral_containers_denial(&account, pod)
        } else {
            mountable_secrets::pod_denial(&account, pod)
        };
        match denial {
            Some(detail) => Err(Error::forbidden(review.target(), detail)),
            None => Ok(()),
        }
    }
}

impl ServiceAccount {
    async fn get_account(&self, review: &Review<'_>, name: &str, lookup: &dyn Lookup) -> Result<Arc<Value>> {
        let namespace = review.namespace;
        if let Some(account) = lookup.get("", "serviceaccounts", namespace, name).await? {
            return Ok(account);
        }

        // Without tokens, a pod need not wait for the default account. A stand-in that mounts no token takes its place.
        if name == DEFAULT_ACCOUNT && !self.has_tokens {
            return Ok(Arc::new(json!({"automountServiceAccountToken": false})));
        }

        let detail =
            format!("error looking up service account {namespace}/{name}: serviceaccount {name:?} not found");
        Err(Error::forbidden(review.target(), detail))
    }
}

fn is_mirror(pod: &Value) -> bool {
    pod["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some()
}

/// Whether the request updates a pod's `ephemeralcontainers` subresource.
fn is_ephemeral_containers_update(review: &Review<'_>) -> bool {
    let is_pod = review.kind.group.is_empty() && review.kind.plural == "pods";
    is_pod && review.operation == Operation::Update && review.subresource == "ephemeralcontainers"
}

/// Returns the denial message if a mirror pod references a ServiceAccount, Secret, token or ResourceClaim.
fn mirror_pod_denial(pod: &Value) -> Option<&'static str> {
    if !text(pod, "/spec/serviceAccountName").is_empty() {
        return Some("a mirror pod may not reference service accounts");
    }
    if mountable_secrets::uses_secrets(pod) {
        return Some("a mirror pod may not reference secrets");
    }

    let mut sources = list(pod, "/spec/volumes").iter().flat_map(|volume| list(volume, "/projected/sources"));
    if sources.any(|source| source.field("serviceAccountToken").is_some()) {
        return Some("a mirror pod may not use ServiceAccountToken volume projections");
    }
    if pod.at("/spec/resourceClaims").is_some() {
        return Some("a mirror pod may not reference resource claims");
    }
    None
}

/// Returns `automountServiceAccountToken` of a pod spec or a ServiceAccount, if it is set.
fn automount_setting(object: &Value) -> Option<bool> {
    object.field("automountServiceAccountToken").and_then(Value::as_bool)
}

/// Returns the name for the token volume. An existing one is reused, so that reinvocation adds no second volume.
fn token_volume_name(spec: &Value, lookup: &dyn Lookup) -> String {
    let mut names = list(spec, "/volumes").iter().map(|volume| text(volume, "/name"));
    match names.find(|name| name.starts_with(VOLUME_NAME_PREFIX)) {
        Some(existing) => existing.to_owned(),
        None => format!("{VOLUME_NAME_PREFIX}{}", lookup.suffix()),
    }
}

/// Mounts the token in each container that has nothing else at its path, and adds the volume if any needs it.
fn mount_token(spec: &mut Value, volume: &str) {
    let Some(spec) = spec.as_object_mut() else { return };
    let mount = json!({"name": volume, "mountPath": MOUNT_PATH, "readOnly": true});

    let mut needs_volume = false;
    for field in ["initContainers", "containers"] {
        let Some(Value::Array(containers)) = spec.get_mut(field) else { continue };
        for container in containers.iter_mut().filter_map(Value::as_object_mut) {
            if let Value::Array(mounts) = container.entry("volumeMounts").or_insert_with(|| json!([]))
                && !mounts.iter().any(|existing| existing["mountPath"] == MOUNT_PATH)
            {
                mounts.push(mount.clone());
                needs_volume = true;
            }
        }
    }

    if needs_volume
        && let Value::Array(volumes) = spec.entry("volumes").or_insert_with(|| json!([]))
        && !volumes.iter().any(|existing| existing["name"] == volume)
    {
        volumes.push(token_volume(volume));
    }
}

/// Builds the projected volume with the token, the cluster's CA bundle and the pod's namespace.
fn token_volume(name: &str) -> Value {
    json!({
        "name": name,
        "projected": {
            "defaultMode": VOLUME_FILE_MODE,
            "sources": [
                {"serviceAccountToken": {"expirationSeconds": TOKEN_EXPIRATION_SECONDS, "path": "token"}},
                {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
                {"downwardAPI": {"items": [{
                    "path": "namespace",
                    "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"},
                }]}},
            ],
        },
    })
}
