//! RBAC for the ConfigMaps that configure cluster DNS.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Client;
use kube::api::ListParams;
use serde_json::to_value;

use crate::Failure;
use crate::objects::{apply, ensure, namespaced};
use crate::rbac::{self, DNS_ACCOUNT, LIST_WATCH, rule};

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
    let mut read_settings = rule(&LIST_WATCH, "", &["configmaps"]);
    read_settings.resource_names = Some(rbac::strings(&[CONFIG_MAP, CUSTOM_CONFIG_MAP]));
    let write_events = rule(&["create", "patch"], "", &["events"]);
    let role = to_value(rbac::role(name, vec![read_settings, write_events]))?;

    // The DNS server of a worker uses its node's client.
    let subjects = vec![rbac::subject("User", DNS_ACCOUNT), rbac::nodes_subject()];
    let binding = to_value(rbac::role_binding(name, subjects))?;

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
