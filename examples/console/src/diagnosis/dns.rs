//! Checks whether a pod's egress policies let it reach cluster DNS.

use k8s_openapi::api::core::v1::{
    Container as ContainerSpec, ContainerPort, Namespace, Pod, PodIP, PodSpec, PodStatus, Service,
};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyPeer};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;

use super::object::{Labels, Metadata, PodExt, SpecAndStatus};
use super::policy::{Backend, about_policy, covers_port, denied_egress};
use super::{Finding, Observed, Severity};

const DNS_NAMESPACE: &str = "kube-system";
const DNS_PORT: u16 = 53;
/// The port on which OpenShift's DNS pods listen.
const OPENSHIFT_DNS_PORT: u16 = 5353;

/// Like [`blocked`], but also reports that the policies cannot be read.
pub(super) fn check(pod: &Pod, observed: &Observed) -> Option<Finding> {
    if observed.list::<NetworkPolicy>(pod.namespace()).is_none() {
        return Some(Finding::unreadable("NetworkPolicies"));
    }
    blocked(pod, observed)
}

/// Returns `None` unless a policy denies the pod's queries, or may do so.
pub(super) fn blocked(pod: &Pod, observed: &Observed) -> Option<Finding> {
    let uses_cluster_dns = !matches!(pod.spec().dns_policy.as_deref(), Some("None" | "Default"));
    if !uses_cluster_dns || !has_egress_policies(pod.namespace(), observed) {
        return None;
    }

    let servers = observed.select::<Pod>(DNS_NAMESPACE, "k8s-app=kube-dns".into());
    let stand_in = node_local_server(pod);
    let server =
        servers.iter().flatten().copied().find(|server| server.phase() == "Running").unwrap_or(&stand_in);
    let denial = denied_egress(pod, &Backend { pod: server, protocol: "UDP", port: DNS_PORT }, observed)?;

    let is_server_known = servers.is_some()
        && observed.get::<Namespace>("", DNS_NAMESPACE).found().is_some()
        && observed.get::<Service>(DNS_NAMESPACE, "kube-dns").found().is_some();
    let may_be_allowed = denial.rules.iter().any(|rule| may_allow(rule, server, is_server_known));

    // A pod without any egress is isolated on purpose.
    let (severity, verb) = if denial.rules.is_empty() {
        (Severity::Info, "blocks all egress, including")
    } else if may_be_allowed {
        (Severity::Info, "may block")
    } else {
        (Severity::Warning, "blocks")
    };

    let policies = denial.policies.join(", ");
    let text = format!("NetworkPolicy {policies} {verb} the DNS queries of pod {:?}", pod.name());
    let remedy =
        "To resolve names, allow egress to UDP and TCP port 53 of the pods k8s-app=kube-dns in kube-system.";
    Some(about_policy(Finding::new(severity, text).remedy(remedy), &denial.policies))
}

fn has_egress_policies(namespace: &str, observed: &Observed) -> bool {
    let policies = observed.list::<NetworkPolicy>(namespace).unwrap_or_default();
    policies
        .iter()
        .filter_map(|policy| policy.spec.as_ref())
        .flat_map(|spec| spec.policy_types.items())
        .any(|policy_type| policy_type == "Egress")
}

/// Whether a rule that does not match `server` may still allow the queries to the server that the pod really uses.
fn may_allow(rule: &NetworkPolicyEgressRule, server: &Pod, is_server_known: bool) -> bool {
    let covers_dns_port = [DNS_PORT, OPENSHIFT_DNS_PORT]
        .into_iter()
        .any(|port| covers_port(rule.ports.items(), &Backend { pod: server, protocol: "UDP", port }));

    let peers = rule.to.items();
    covers_dns_port && (peers.is_empty() || peers.iter().any(|peer| may_be_server(peer, is_server_known)))
}

fn may_be_server(peer: &NetworkPolicyPeer, is_server_known: bool) -> bool {
    // An address range may hold a DNS cache on the node.
    peer.ip_block.is_some() || (!is_server_known && peer.namespace_selector.is_some())
}

/// Returns a stand-in for a DNS server that is not a pod, or whose pods cannot be read.
fn node_local_server(client: &Pod) -> Pod {
    let port = ContainerPort {
        name: Some("dns".into()),
        container_port: i32::from(DNS_PORT),
        protocol: Some("UDP".into()),
        ..ContainerPort::default()
    };
    let container = ContainerSpec { name: "dns".into(), ports: Some(vec![port]), ..ContainerSpec::default() };
    let ip = client.status().host_ip.clone().unwrap_or_default();

    Pod {
        metadata: ObjectMeta {
            name: Some("kube-dns".into()),
            namespace: Some(DNS_NAMESPACE.into()),
            labels: Some(Labels::from([("k8s-app".to_owned(), "kube-dns".to_owned())])),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec { containers: vec![container], ..PodSpec::default() }),
        status: Some(PodStatus { pod_ips: Some(vec![PodIP { ip }]), ..PodStatus::default() }),
    }
}
