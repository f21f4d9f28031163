//! The users and ServiceAccounts of simulated requests.

use k8s_openapi::api::core::v1::Pod;
use kube_api::User;

/// The ServiceAccount of a pod that names none. Every namespace has it.
pub(in crate::plan) const DEFAULT_SERVICE_ACCOUNT: &str = "default";

/// Returns the user who applies manifests. Policies often exempt `system:masters`, so it is in no such group.
pub(in crate::plan) fn manifest_user() -> User {
    User::new("cluster-plan", ["system:authenticated"])
}

/// Returns the name of a pod's ServiceAccount.
pub(in crate::plan) fn service_account(pod: &Pod) -> &str {
    let Some(spec) = &pod.spec else { return DEFAULT_SERVICE_ACCOUNT };

    // `serviceAccount` is the deprecated alias of `serviceAccountName`.
    match (spec.service_account_name.as_deref(), spec.service_account.as_deref()) {
        (Some(name), _) if !name.is_empty() => name,
        (_, Some(alias)) if !alias.is_empty() => alias,
        _ => DEFAULT_SERVICE_ACCOUNT,
    }
}
