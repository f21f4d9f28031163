//! Access to the ConfigMap that names upstream servers and stub domains.

use std::time::Duration;

use crate::Failure;
use crate::objects::{ensure, namespaced};
use crate::rbac::DNS_ACCOUNT;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Client;
use kube::api::ListParams;
use serde_json::json;

/// The ConfigMap in `kube-system`.
pub(super) const CONFIG_MAP: &str = "kube-dns";

/// Lets the servers of all machines follow the ConfigMap.
pub(super) async fn grant(admin: &Client) -> Result<(), Failure> {
    let (version, name) = ("rbac.authorization.k8s.io/v1", "cluster:dns-settings");
    let role = json!({"apiVersion": version, "kind": "Role", "metadata": {"name": name},
        "rules": [{"verbs": ["list", "watch"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [CONFIG_MAP]}]});
    let binding = json!({"apiVersion": version, "kind": "RoleBinding", "metadata": {"name": name}, "roleRef": {"kind": "Role", "name": name},
        "subjects": [{"kind": "User", "name": DNS_ACCOUNT}, {"kind": "Group", "name": "system:nodes"}]});
    ensure(&namespaced::<Role>(admin, "kube-system"), role).await?;
    ensure(&namespaced::<RoleBinding>(admin, "kube-system"), binding).await
}

/// Waits until the API server goes by that, a few milliseconds: a watch that is refused complains, and takes its time to try again.
pub(super) async fn until_granted(client: &Client) {
    let (maps, one) = (
        namespaced::<ConfigMap>(client, "kube-system"),
        ListParams::default().fields(&format!("metadata.name={CONFIG_MAP}")),
    );
    for _ in 0..500 {
        if maps.list(&one).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
