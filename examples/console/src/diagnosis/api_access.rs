//! Explains a logged failure to use the Kubernetes API by the pod's NetworkPolicies or RoleBindings.

use k8s_openapi::api::core::v1::{Pod, PodIP, PodSpec, PodStatus, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;

use super::object::{Metadata, SpecAndStatus};
use super::policy::{Backend, about_policy, denied_egress};
use super::{Container, Finding, Observed, log};

/// Explains the last failure in the container's log that is about the API server.
pub(super) fn check(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let pod = container.pod;
    let lines = log::recent(container, observed);

    for line in lines.iter().rev().filter(|line| log::is_failure(line)) {
        let cause = unbound_account(pod, line, observed).or_else(|| blocked_by_policy(pod, line, observed));
        if let Some(cause) = cause {
            return Some(container.with_log(cause));
        }
    }
    None
}

/// Finds a RoleBinding that names the pod's ServiceAccount in another namespace.
fn unbound_account(pod: &Pod, line: &str, observed: &Observed) -> Option<Finding> {
    let account = pod.spec().service_account_name.as_deref()?;
    let user = format!("system:serviceaccount:{}:{account}", pod.namespace());
    if !line.contains("forbidden") || !line.contains(&user) {
        return None;
    }

    for binding in observed.list::<RoleBinding>(pod.namespace())? {
        let namespaces: Vec<&str> = binding
            .subjects
            .items()
            .iter()
            .filter(|subject| subject.kind == "ServiceAccount" && subject.name == account)
            .map(|subject| subject.namespace.as_deref().unwrap_or(pod.namespace()))
            .collect();

        if let Some(other) = namespaces.first()
            && !namespaces.contains(&pod.namespace())
        {
            let text = format!(
                "the API server forbids its requests, and RoleBinding {:?} names ServiceAccount {account:?} of \
                 namespace {other:?}",
                binding.name()
            );
            return Some(Finding::warning(text).remedy("Give the subject the pod's namespace."));
        }
    }
    None
}

/// Finds a NetworkPolicy that keeps the pod from the API server, if the line names that server.
fn blocked_by_policy(pod: &Pod, line: &str, observed: &Observed) -> Option<Finding> {
    let service = observed.get::<Service>("default", "kubernetes").found()?;
    let cluster_ip = service.spec().cluster_ip.as_deref()?;
    if !line.contains(&format!("{cluster_ip}:")) && !line.contains("kubernetes.default") {
        return None;
    }

    // Policies see the address and port of the API server's endpoint, not those of its Service.
    let slice = observed.get::<EndpointSlice>("default", "kubernetes").found()?;
    let ip = slice.endpoints.items().first()?.addresses.first()?;
    let port = u16::try_from(slice.ports.items().first()?.port?).ok()?;

    let server = api_server_pod(ip);
    let denial = denied_egress(pod, &Backend { pod: &server, protocol: "TCP", port }, observed)?;

    let text =
        format!("NetworkPolicy {} blocks the API server at {ip} port {port}", denial.policies.join(", "));
    let remedy = "Allow egress to that address and port, which the Service kubernetes forwards to.";
    Some(about_policy(Finding::warning(text).remedy(remedy), &denial.policies))
}

/// Returns a stand-in for the API server. It is on the host's network, so that no selector of a policy matches it.
fn api_server_pod(ip: &str) -> Pod {
    Pod {
        metadata: ObjectMeta {
            name: Some("kube-apiserver".into()),
            namespace: Some("kube-system".into()),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec { host_network: Some(true), ..PodSpec::default() }),
        status: Some(PodStatus { pod_ips: Some(vec![PodIP { ip: ip.into() }]), ..PodStatus::default() }),
    }
}
