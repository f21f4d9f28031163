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

const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME_NAME_PREFIX: &str = "kube-api-access-";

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
            return validate_mirror_pod(review, object);
        }
        let given = text(object, "/spec/serviceAccountName");
        let name = if given.is_empty() { "default" } else { given }.to_owned();
        let account = self.get_account(review, &name, lookup).await?;
        let Some(spec) = object.get_mut("spec").filter(|s| s.is_object()) else { return Ok(()) };
        spec["serviceAccountName"] = name.as_str().into();
        spec["serviceAccount"] = name.as_str().into();
        let secrets = account.field("imagePullSecrets").filter(|s| s.is_array());
        if let (None, Some(secrets)) = (spec.field("imagePullSecrets"), secrets) {
            spec["imagePullSecrets"] = secrets.clone();
        }
        let automount =
            |object: &Value| object.field("automountServiceAccountToken").and_then(Value::as_bool);
        if automount(spec).or(automount(&account)).unwrap_or(true) {
            let mut names = list(spec, "/volumes").iter().map(|volume| text(volume, "/name"));
            let existing = names.find(|name| name.starts_with(VOLUME_NAME_PREFIX)).map(str::to_owned);
            mount_token(
                spec,
                &existing.unwrap_or_else(|| format!("{VOLUME_NAME_PREFIX}{}", lookup.suffix())),
            );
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
        let needs_check = |pod: &&Value| !is_mirror(pod) && mountable_secrets::uses_secrets(pod);
        let Some(pod) = object.filter(needs_check) else { return Ok(()) };
        let account = self.get_account(review, text(pod, "/spec/serviceAccountName"), lookup).await?;
        let denial = mountable_secrets::denial_reason(&account, pod, is_ephemeral_containers_update(review));
        denial.map_or(Ok(()), |detail| Err(Error::forbidden(review.target(), detail)))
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

impl ServiceAccount {
    async fn get_account(&self, review: &Review<'_>, name: &str, lookup: &dyn Lookup) -> Result<Arc<Value>> {
        let namespace = review.namespace;
        match lookup.get("", "serviceaccounts", namespace, name).await? {
            Some(account) => Ok(account),
            None if name == "default" && !self.has_tokens => {
                Ok(Arc::new(json!({"automountServiceAccountToken": false})))
            }
            None => Err(Error::forbidden(
                review.target(),
                format!(
                    "error looking up service account {namespace}/{name}: serviceaccount {name:?} not found"
                ),
            )),
        }
    }
}

/// Rejects a mirror pod that references a ServiceAccount, Secret, token projection or ResourceClaim.
fn validate_mirror_pod(review: &Review<'_>, object: &Value) -> Result<()> {
    let refuse =
        |what: &str| Err(Error::forbidden(review.target(), format!("a mirror pod may not reference {what}")));
    if !text(object, "/spec/serviceAccountName").is_empty() {
        return refuse("service accounts");
    }
    if mountable_secrets::uses_secrets(object) {
        return refuse("secrets");
    }
    let volumes = object.at("/spec/volumes").and_then(Value::as_array).into_iter().flatten();
    let mut sources = volumes.filter_map(|volume| volume.at("/projected/sources")?.as_array()).flatten();
    if sources.any(|source| source.field("serviceAccountToken").is_some()) {
        let detail = "a mirror pod may not use ServiceAccountToken volume projections";
        return Err(Error::forbidden(review.target(), detail));
    }
    if object.at("/spec/resourceClaims").is_some() {
        return refuse("resource claims");
    }
    Ok(())
}

fn mount_token(spec: &mut Value, volume: &str) {
    let mount = json!({"name": volume, "mountPath": MOUNT_PATH, "readOnly": true});
    let mut used = false;
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let mounts =
                container.as_object_mut().map(|c| c.entry("volumeMounts").or_insert_with(|| json!([])));
            let Some(mounts) = mounts.and_then(Value::as_array_mut) else { continue };
            if !mounts.iter().any(|m| m["mountPath"] == MOUNT_PATH) {
                mounts.push(mount.clone());
                used = true;
            }
        }
    }
    let Some(map) = spec.as_object_mut().filter(|_| used) else { return };
    if let Some(volumes) = map.entry("volumes").or_insert_with(|| json!([])).as_array_mut()
        && !volumes.iter().any(|existing| existing["name"] == volume)
    {
        volumes.push(json!({"name": volume, "projected": {"defaultMode": 420, "sources": [
            {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
            {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
            {"downwardAPI": {"items": [{
                "path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"},
            }]}},
        ]}}));
    }
}
