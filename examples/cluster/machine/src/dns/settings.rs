//! Whom cluster DNS asks: the machine's own servers, or those that a ConfigMap names.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Client;
use kube::api::ListParams;
use kube_cluster_compose::Failure;
use kube_cluster_compose::objects::{ensure, namespaced};
use kube_cluster_compose::rbac::DNS_ACCOUNT;
use kube_netproxy::dns::Upstreams;
use serde_json::json;

/// The ConfigMap in `kube-system`.
pub(super) const MAP: &str = "kube-dns";

/// The servers and the search list of this machine, now.
pub(super) fn of_machine() -> Upstreams {
    Upstreams::from_resolv_conf(&String::from_utf8_lossy(
        &std::fs::read("/etc/resolv.conf").unwrap_or_default(),
    ))
}

/// Lets the servers of all machines follow the ConfigMap.
pub(super) async fn grant(admin: &Client) -> Result<(), Failure> {
    let (version, name) = ("rbac.authorization.k8s.io/v1", "cluster:dns-settings");
    let role = json!({"apiVersion": version, "kind": "Role", "metadata": {"name": name},
        "rules": [{"verbs": ["list", "watch"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [MAP]}]});
    let binding = json!({"apiVersion": version, "kind": "RoleBinding", "metadata": {"name": name}, "roleRef": {"kind": "Role", "name": name},
        "subjects": [{"kind": "User", "name": DNS_ACCOUNT}, {"kind": "Group", "name": "system:nodes"}]});
    ensure(&namespaced::<Role>(admin, "kube-system"), role).await?;
    ensure(&namespaced::<RoleBinding>(admin, "kube-system"), binding).await
}

/// Waits until the API server goes by that, a few milliseconds: a watch that is refused complains, and takes its time to try again.
pub(super) async fn until_granted(client: &Client) {
    let (maps, one) = (
        namespaced::<ConfigMap>(client, "kube-system"),
        ListParams::default().fields(&format!("metadata.name={MAP}")),
    );
    for _ in 0..500 {
        if maps.list(&one).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
