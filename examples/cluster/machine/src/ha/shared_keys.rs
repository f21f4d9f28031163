//! Transfers the keys that all control plane nodes share to a joining node, like `kubeadm init --upload-certs`.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube_api::pki::Rotation;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::kubeconfig;
use kube_cluster_programs::state_dir::make_private;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{CaPair, CertificateKey, ControlPlaneMembership, promotion};
use crate::MachineConfig;

/// The shared files, relative to `pki`. Each control plane node signs its own certificates with them.
const FILES: [&str; 7] =
    ["ca.crt", "ca.key", "sa.key", "front-proxy/ca.crt", "front-proxy/ca.key", "etcd/ca.crt", "etcd/ca.key"];
const ADVICE: &str = "run `cluster token create --print-join-command --control-plane`; only the latest command it printed is valid";

/// The contents of the CA and service account key files that all control plane nodes share.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SharedKeys([String; FILES.len()]);

impl SharedKeys {
    /// The Secret in `kube-system` that holds the encrypted keys.
    pub(crate) const SECRET: &str = "kubeadm-certs";

    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        if Rotation::step(&dir.join("pki"))?.is_some() {
            return Err(
                "a rotation of the keys is in progress: `cluster certificate rotate-ca finish` comes first"
                    .into(),
            );
        }
        let mut keys = Self::default();
        for (file, text) in FILES.iter().zip(&mut keys.0) {
            let path = dir.join("pki").join(file);
            let missing = |error| format!("{}: {error}. Is this a control plane node?", path.display());
            *text = std::fs::read_to_string(&path).map_err(missing)?;
        }
        Ok(keys)
    }

    /// Encrypts the shared CA and service account keys, and this machine's HA membership record, into a
    /// Secret that is owned by the bootstrap token Secret `token`.
    pub(crate) async fn upload(
        &self,
        admin: &Client,
        membership: &ControlPlaneMembership,
        token: &str,
    ) -> Result<CertificateKey, Failure> {
        let key = CertificateKey::generate()?;
        let secrets = objects::namespaced::<Secret>(admin, "kube-system");
        let sealed = STANDARD.encode(key.seal(serde_json::to_vec(&(self, membership))?)?);
        let uid = secrets.get(token).await?.metadata.uid;
        let owner = json!({"apiVersion": "v1", "kind": "Secret", "name": token, "uid": uid});
        let metadata = json!({"name": Self::SECRET, "ownerReferences": [owner]});
        objects::put(&secrets, json!({"metadata": metadata, "data": {"sealed": sealed}})).await?;
        Ok(key)
    }

    /// Downloads and decrypts the keys, and returns them with the joining node's membership. Writes nothing.
    pub(crate) async fn download(
        bootstrap_client: &Client,
        key: &CertificateKey,
        node: &str,
        machine: &MachineConfig,
    ) -> Result<(Self, ControlPlaneMembership), Failure> {
        promotion::check_ha_supported(machine)?;
        let secret =
            objects::namespaced::<Secret>(bootstrap_client, "kube-system").get_opt(Self::SECRET).await?;
        let secret = secret.ok_or_else(|| format!("the cluster has not published its keys: {ADVICE}"))?;
        let opened = key.open(STANDARD.decode(secret.data["data"]["sealed"].as_str().unwrap_or_default())?);
        let opened = opened
            .ok_or_else(|| format!("--certificate-key does not decrypt the cluster's keys: {ADVICE}"))?;
        let (keys, sponsor): (Self, ControlPlaneMembership) = serde_json::from_slice(&opened)?;
        Ok((keys, sponsor.for_joining_node(node, machine.node_ip())))
    }

    /// Whether the data directory contains all the shared files.
    pub(crate) fn exist(dir: &Path) -> bool {
        FILES.iter().all(|file| dir.join("pki").join(file).exists())
    }

    pub(crate) fn etcd_ca(&self) -> CaPair {
        let [.., cert_pem, key_pem] = self.0.clone();
        CaPair { cert_pem, key_pem }
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        for (file, text) in FILES.iter().zip(&self.0) {
            let path = dir.join("pki").join(file);
            path.parent().map_or(Ok(()), make_private)?;
            kubeconfig::replace(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(())
    }
}
