//! RBAC for the ConfigMaps that configure cluster DNS.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Client;
use kube::api::ListParams;
use serde_json::json;

use crate::Failure;
use crate::objects::{apply, ensure, namespaced};
use crate::rbac::{DNS_ACCOUNT, RBAC_API_VERSION};

/// The name of the DNS ConfigMap in `kube-system`.
pub(super) const CONFIG_MAP: &str = "kube-dns";
/// The name of the ConfigMap in `kube-system` with Corefile directives, as on k3s and AKS.
pub(super) const CUSTOM_CONFIG_MAP: &str = "coredns-custom";

/// Together these limit the wait for the RoleBinding to about a second.
const MAX_GRANT_CHECKS: u32 = 500;
const GRANT_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Allows the DNS servers of all nodes to list and watch the DNS ConfigMaps, and to report their problems.
pub(super) async fn grant_config_map_access(admin: &Client) -> Result<(), Failure> {
    let name = "cluster:dns-settings";
    let role = json!({
        "apiVersion": RBAC_API_VERSION,
        "kind": "Role",
        "metadata": {"name": name},
        "rules": [
            {
                "verbs": ["list", "watch"],
                "apiGroups": [""],
                "resources": ["configmaps"],
                "resourceNames": [CONFIG_MAP, CUSTOM_CONFIG_MAP],
            },
            {"verbs": ["create", "patch"], "apiGroups": [""], "resources": ["events"]},
        ],
    });
    let binding = json!({
        "apiVersion": RBAC_API_VERSION,
        "kind": "RoleBinding",
        "metadata": {"name": name},
        "roleRef": {"kind": "Role", "name": name},
        "subjects": [{"kind": "User", "name": DNS_ACCOUNT}, {"kind": "Group", "name": "system:nodes"}],
    });

    apply(&namespaced::<Role>(admin, "kube-system"), &role).await?;
    ensure(&namespaced::<RoleBinding>(admin, "kube-system"), binding).await
}

/// Waits until the authorizer has picked up the RoleBinding, usually a few milliseconds. A forbidden watch
/// would log an error and back off.
pub(super) async fn wait_until_granted(client: &Client) {
    let maps = namespaced::<ConfigMap>(client, "kube-system");
    let by_name = ListParams::default().fields(&format!("metadata.name={CUSTOM_CONFIG_MAP}"));
    for _ in 0..MAX_GRANT_CHECKS {
        if maps.list(&by_name).await.is_ok() {
            return;
        }
        tokio::time::sleep(GRANT_CHECK_INTERVAL).await;
    }
}
