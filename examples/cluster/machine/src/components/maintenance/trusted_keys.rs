//! Publishes the cluster's CAs in a ConfigMap, and this machine's trusted keys on its Node.
//!
//! Workers poll the ConfigMap. `kube-public/cluster-info` is not used, because write access to it must not grant
//! control over which CA kubelets trust.

use std::convert::Infallible;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use serde_json::{json, to_value};

use crate::components::bootstrap::rbac;
use crate::resolve::specs::CertificatesSpec;
use crate::state::keys::TrustedKeys;
use crate::state::pki;

/// The ConfigMap in `kube-system` that holds the CA bundle under the key `ca.crt`.
pub(crate) const CONFIG_MAP: &str = "cluster-ca";

impl TrustedKeys {
    /// Writes the fingerprints to the Node's annotations unless they are already there. A re-registered or
    /// restored Node lacks them.
    pub(crate) async fn annotate(&self, client: &Client, node: &str) -> Result<(), Failure> {
        let annotations = self.annotations();
        let stored = objects::all::<Node>(client).get_metadata(node).await?;
        if annotations.iter().all(|(key, value)| stored.annotations().get(key) == Some(value)) {
            return Ok(());
        }
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        objects::all::<Node>(client).patch(node, &PatchParams::default(), &patch).await?;
        Ok(())
    }
}

/// Publishes the CAs and key fingerprints that this control plane node started with.
pub(super) async fn publish(spec: &CertificatesSpec) -> Infallible {
    while let Err(error) = try_publish(spec).await {
        tracing::debug!(%error, "failed to publish the trusted CAs, retrying");
        tokio::time::sleep(super::POLL_INTERVAL).await;
    }
    std::future::pending().await
}

async fn try_publish(spec: &CertificatesSpec) -> Result<(), Failure> {
    let trusted = TrustedKeys::read(&spec.node.data_dir)?;
    let pki = pki::open(&spec.node.data_dir)?;
    let admin = pki::admin_client(&spec.node.data_dir, &spec.kubeconfigs_server).await?;

    allow_nodes_to_read(&admin).await?;
    let map = json!({"metadata": {"name": CONFIG_MAP}, "data": {"ca.crt": pki.ca_pem()}});
    objects::put(&objects::namespaced::<ConfigMap>(&admin, "kube-system"), map).await?;

    trusted.annotate(&admin, &spec.node.name).await
}

/// Lets all nodes read the ConfigMap, through a Role and a RoleBinding of the same name.
async fn allow_nodes_to_read(admin: &Client) -> Result<(), Failure> {
    let rules = Some(vec![rbac::config_map_rule(CONFIG_MAP)]);
    let role = to_value(Role { metadata: rbac::metadata(CONFIG_MAP), rules })?;
    objects::put(&objects::namespaced::<Role>(admin, "kube-system"), role).await?;

    let binding = to_value(RoleBinding {
        metadata: rbac::metadata(CONFIG_MAP),
        role_ref: rbac::role_ref("Role", CONFIG_MAP),
        subjects: Some(vec![rbac::group(rbac::NODES)]),
    })?;
    objects::put(&objects::namespaced::<RoleBinding>(admin, "kube-system"), binding).await
}
