//! Which CAs and service account keys each machine trusts, so that a rotation leaves none behind.
//!
//! The control plane publishes its CAs in a ConfigMap, which workers follow. Each machine lists what it has loaded in annotations of
//! its Node, the signer first. `kube-public/cluster-info` would not do: who may write there must not choose whom kubelets obey.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_api::pki::RotationStep;
use kube_cluster_compose::{Failure, objects};
use kube_node::identity::KeyHash;
use ring::digest::{SHA256, digest as hash};
use serde_json::json;

use crate::{MachineConfig, pki};

/// In `kube-system`, with the key `ca.crt`.
pub(crate) const CONFIG_MAP: &str = "cluster-ca";
pub(crate) const TRUSTED_CAS: &str = "cluster.local/trusted-cas";
const ACCOUNT_KEYS: &str = "cluster.local/service-account-keys";

/// Eight digits that change with the bytes.
pub(crate) fn short(bytes: &[u8]) -> String {
    hash(&SHA256, bytes).as_ref().iter().take(4).map(|byte| format!("{byte:02x}")).collect()
}

fn texts(dir: &Path) -> Option<[String; 2]> {
    let read = |file| std::fs::read_to_string(dir.join("pki").join(file)).ok();
    Some([read("ca.crt")?, read("sa.key")?])
}

/// Changes with the CAs and the service account keys; `None` without them, as on a worker.
pub(crate) fn digest(dir: &Path) -> Option<String> {
    texts(dir).map(|texts| short(texts.concat().as_bytes()))
}

/// The certificates of a PEM text.
pub(crate) fn each_ca(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive("-----END CERTIFICATE-----").map(str::trim).filter(|block| !block.is_empty())
}

/// The keys that a machine trusts, by annotation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Trusted(BTreeMap<&'static str, Vec<String>>);

impl Trusted {
    /// By their keys: each machine renews its copy of a CA by itself.
    pub(crate) fn cas(pem: &str) -> Self {
        let keys = each_ca(pem).filter_map(|ca| KeyHash::of_certificate(ca).ok());
        Self([(TRUSTED_CAS, keys.map(|key| short(key.to_string().as_bytes())).collect())].into())
    }

    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        let [cas, keys] = texts(dir)
            .ok_or_else(|| format!("{} has no CA: is this a control plane node?", dir.display()))?;
        let mut trusted = Self::cas(&cas);
        trusted.0.insert(
            ACCOUNT_KEYS,
            keys.split("-----BEGIN").skip(1).map(|key| short(key.as_bytes())).collect(),
        );
        Ok(trusted)
    }

    fn annotations(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(key, list)| ((*key).to_owned(), list.join(","))).collect()
    }

    /// Lists the keys on the Node, unless it has them. A Node that was registered again, or restored, does not.
    pub(crate) async fn annotate(&self, client: &Client, node: &str) -> Result<(), Failure> {
        let (annotations, stored) =
            (self.annotations(), objects::all::<Node>(client).get_metadata(node).await?);
        if annotations.iter().all(|(key, value)| stored.annotations().get(key) == Some(value)) {
            return Ok(());
        }
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        objects::all::<Node>(client).patch(node, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    /// Whether old and new keys are both trusted.
    pub(crate) fn has_overlap(&self) -> bool {
        self.0.values().any(|own| own.len() > 1)
    }

    /// Whether a node with these annotations has switched to a key that this machine only trusts.
    pub(crate) fn is_overtaken_by(&self, annotations: &BTreeMap<String, String>) -> bool {
        self.0.iter().any(|(key, own)| {
            let signer = annotations.get(*key).and_then(|theirs| theirs.split(',').next());
            own.iter().skip(1).any(|new| Some(new.as_str()) == signer)
        })
    }

    /// Whether a node with these annotations has taken the `step` that this machine has taken.
    pub(crate) fn is_shared_by(&self, annotations: &BTreeMap<String, String>, step: RotationStep) -> bool {
        self.0.iter().filter(|(_, own)| own.len() > 1).all(|(key, own)| {
            let Some(theirs) = annotations.get(*key) else { return *key == ACCOUNT_KEYS };
            match step {
                RotationStep::Trusted => own.iter().all(|key| theirs.split(',').any(|known| known == key)),
                _ => theirs.split(',').next() == own.first().map(String::as_str),
            }
        })
    }
}

/// Publishes the keys that this machine of the control plane has started with.
pub(super) async fn publish(machine: &MachineConfig) -> Infallible {
    while let Err(error) = write(machine).await {
        tracing::debug!(%error, "failed to publish the trusted CAs, retrying");
        tokio::time::sleep(super::POLL_INTERVAL).await;
    }
    std::future::pending().await
}

async fn write(machine: &MachineConfig) -> Result<(), Failure> {
    let (trusted, pki) = (Trusted::read(&machine.data_dir)?, pki::open(machine)?);
    let admin = pki::admin_of(machine, &machine.kubeconfigs_server()).await?;
    let (metadata, rbac) = (json!({"name": CONFIG_MAP}), "rbac.authorization.k8s.io");
    let rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [CONFIG_MAP]});
    let binding = json!({"metadata": metadata, "roleRef": {"apiGroup": rbac, "kind": "Role", "name": CONFIG_MAP},
        "subjects": [{"apiGroup": rbac, "kind": "Group", "name": "system:nodes"}]});
    for (api, object) in [
        (objects::namespaced::<Role>(&admin, "kube-system"), json!({"metadata": metadata, "rules": [rule]})),
        (objects::namespaced::<RoleBinding>(&admin, "kube-system"), binding),
        (
            objects::namespaced::<ConfigMap>(&admin, "kube-system"),
            json!({"metadata": metadata, "data": {"ca.crt": pki.ca_pem()}}),
        ),
    ] {
        objects::put(&api, object).await?;
    }
    trusted.annotate(&admin, &machine.node_name()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_signs_with_a_new_key_prevents_an_abort() {
        let own = Trusted([(TRUSTED_CAS, vec!["old".into(), "new".into()])].into());
        for (theirs, expected) in
            [("old", false), ("old,new", false), ("old,other", false), ("new,old", true)]
        {
            assert_eq!(
                own.is_overtaken_by(&[(TRUSTED_CAS.into(), theirs.into())].into()),
                expected,
                "{theirs}"
            );
        }
    }

    #[test]
    fn a_step_waits_for_every_node() {
        let list = |text: &str| text.split(',').map(str::to_owned).collect();
        let own = Trusted([(TRUSTED_CAS, list("new,old")), (ACCOUNT_KEYS, list("b,a"))].into());
        for (annotations, expected) in [
            (&[][..], [false, false]),
            (&[(TRUSTED_CAS, "old")], [false, false]),
            (&[(TRUSTED_CAS, "old,new")], [true, false]),
            (&[(TRUSTED_CAS, "new,old")], [true, true]),
            (&[(TRUSTED_CAS, "new,old"), (ACCOUNT_KEYS, "a,b")], [true, false]),
        ] {
            let map =
                annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let steps = [RotationStep::Trusted, RotationStep::Switched];
            assert_eq!(steps.map(|step| own.is_shared_by(&map, step)), expected, "{annotations:?}");
        }
    }
}
