//! Transfers the keys that all control plane nodes share to a joining node, like `kubeadm init --upload-certs`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use serde_json::json;

use crate::config::CertificateKey;
use crate::host::local_node::LocalNode;
use crate::state::membership::ControlPlaneMembership;
use crate::state::shared_keys::SharedKeys;

const ADVICE: &str = "run `cluster token create --print-join-command --control-plane`; only the latest command it printed is valid";

impl SharedKeys {
    /// The Secret in `kube-system` that holds the encrypted keys.
    pub(crate) const SECRET: &str = "kubeadm-certs";

    /// Encrypts the shared CA and service account keys, and this machine's HA membership record, into a
    /// Secret that is owned by the bootstrap token Secret `token`.
    pub(crate) async fn upload(
        &self,
        admin: &Client,
        membership: &ControlPlaneMembership,
        key: &CertificateKey,
        token: &str,
    ) -> Result<(), Failure> {
        let plaintext = serde_json::to_vec(&(self, membership))?;
        let sealed = STANDARD.encode(key.seal(plaintext)?);

        // With the token as their owner, the garbage collector deletes the keys together with it.
        let secrets = objects::namespaced::<Secret>(admin, "kube-system");
        let uid = secrets.get(token).await?.metadata.uid;
        let owner = json!({"apiVersion": "v1", "kind": "Secret", "name": token, "uid": uid});

        let secret = json!({
            "metadata": {"name": Self::SECRET, "ownerReferences": [owner]},
            "data": {"sealed": sealed},
        });
        objects::put(&secrets, secret).await
    }

    /// Downloads and decrypts the keys, and returns them with the joining node's membership. Writes nothing.
    pub(crate) async fn download(
        bootstrap_client: &Client,
        key: &CertificateKey,
        node: &LocalNode,
    ) -> Result<(Self, ControlPlaneMembership), Failure> {
        let secrets = objects::namespaced::<Secret>(bootstrap_client, "kube-system");
        let Some(secret) = secrets.get_opt(Self::SECRET).await? else {
            return Err(format!("the cluster has not published its keys: {ADVICE}").into());
        };

        let sealed = STANDARD.decode(secret.data["data"]["sealed"].as_str().unwrap_or_default())?;
        let plaintext = key
            .open(sealed)
            .ok_or_else(|| format!("--certificate-key does not decrypt the cluster's keys: {ADVICE}"))
            .with_kind(ErrorKind::CredentialsRejected)?;

        let (keys, sponsor): (Self, ControlPlaneMembership) = serde_json::from_slice(&plaintext)?;
        Ok((keys, sponsor.for_joining_node(&node.name, node.ip)))
    }
}
