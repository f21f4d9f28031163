//! The DaemonSet of `--dns-pods`, which runs this executable as `kube-dns`.

use std::net::IpAddr;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_cluster_programs::binaries::kube_dns::READY_PORT;
use kube_cluster_programs::demo_image;
use serde_json::{Value, json};

use crate::components::health::build;
use crate::resolve::cluster_dns;
use crate::resolve::specs::DnsSpec;

const NAME: &str = "kube-dns";
const NAMESPACE: &str = "kube-system";
const ACCOUNT: &str = "coredns";
/// The label that tells this DaemonSet and its pods from a user's own `kube-dns`.
const LABEL: &str = "cluster.local/dns-pod";
/// The conventional user ID of `nobody`.
const UNPRIVILEGED_USER: u32 = 65534;

/// Returns the label selector of the pods.
pub(super) fn selector() -> String {
    format!("{LABEL}=true")
}

/// Creates or deletes the DaemonSet, in the background.
pub(super) async fn reconcile(spec: &DnsSpec, assembly: &ComponentAssembler) {
    if spec.has_pods
        && let Some(service_ip) = cluster_dns::address(&spec.node)
    {
        let daemon_set = daemon_set(&spec.cluster_domain, service_ip);
        assembly.reconcile("the pods of cluster DNS", move |admin| install(admin, daemon_set.clone())).await;
    } else {
        assembly.reconcile_once("the pods of cluster DNS", remove).await;
    }
}

async fn install(admin: Client, daemon_set: Value) -> Result<(), Failure> {
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": ACCOUNT}});
    objects::ensure(&objects::namespaced::<ServiceAccount>(&admin, NAMESPACE), account).await?;
    objects::apply(&objects::namespaced::<DaemonSet>(&admin, NAMESPACE), &daemon_set).await
}

async fn remove(admin: Client) -> Result<(), Failure> {
    let daemon_sets = objects::namespaced::<DaemonSet>(&admin, NAMESPACE);
    objects::delete_if(&daemon_sets, NAME, |found| found.labels().contains_key(LABEL)).await
}

fn daemon_set(cluster_domain: &str, service_ip: IpAddr) -> Value {
    let labels = json!({"k8s-app": NAME, LABEL: "true"});
    let pod_spec = json!({
        "serviceAccountName": ACCOUNT,
        "priorityClassName": "system-cluster-critical",
        "dnsPolicy": "Default",
        "tolerations": [{"operator": "Exists", "effect": "NoSchedule"}],
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": UNPRIVILEGED_USER,
            "seccompProfile": {"type": "RuntimeDefault"},
            // Lets the container bind port 53 without any capability.
            "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "53"}],
        },
        "containers": [container(cluster_domain, service_ip)],
    });

    // The image's name stays the same in a new build, so this annotation is what replaces the pods.
    let pod_metadata = json!({"labels": labels, "annotations": {"cluster.local/build": build()}});

    json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": NAME, "labels": labels},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": pod_metadata, "spec": pod_spec},
        },
    })
}

fn container(cluster_domain: &str, service_ip: IpAddr) -> Value {
    json!({
        "name": "dns",
        "image": demo_image::ROLES,
        "imagePullPolicy": "Never",
        "command": [
            NAME,
            "--node=$(NODE)",
            format!("--cluster-domain={cluster_domain}"),
            format!("--service-ip={service_ip}"),
        ],
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
        "ports": [
            {"name": "dns", "containerPort": 53, "protocol": "UDP"},
            {"name": "dns-tcp", "containerPort": 53, "protocol": "TCP"},
        ],
        "readinessProbe": {"httpGet": {"path": "/ready", "port": READY_PORT}, "periodSeconds": 2},
        // The Service's rules follow a moment after the pod's deletion.
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
        },
    })
}
