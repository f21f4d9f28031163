//! What a cluster tells machines that want to join, and what they may do before and after.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Api, Client};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::reach;
use kube_node::identity::ClusterInfo;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::settings::Settings;
use crate::control_plane::ControlPlane;
use crate::ha::{Membership, SharedKeys};
use crate::{Flags, Parts, api_server_names, dns, settings as shown};

/// Between two attempts.
const RETRIES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5 * 60)];
const RBAC: &str = "rbac.authorization.k8s.io";
/// Whoever shows a token that is for joining.
pub(super) const BOOTSTRAPPERS: &str = "system:bootstrappers:kubeadm:default-node-token";
const NODES: &str = "system:nodes";
/// The account that approves the certificates which nodes serve with.
pub(crate) const APPROVER: &str = "kubelet-serving-approver";

/// Who has which role in the whole cluster. The first three are kubeadm's. The others are what the parts of the first machine
/// may do under names of their own; on further machines the node does it as itself.
const BINDINGS: [(&str, &str, &str); 6] = [
    ("kubeadm:kubelet-bootstrap", "system:node-bootstrapper", BOOTSTRAPPERS),
    (
        "kubeadm:node-autoapprove-bootstrap",
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        BOOTSTRAPPERS,
    ),
    (
        "kubeadm:node-autoapprove-certificate-rotation",
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        NODES,
    ),
    ("cluster:nodes-serve-services", "system:node-proxier", NODES),
    ("cluster:nodes-keep-policies", "system:network-policies", NODES),
    ("cluster:nodes-serve-dns", "system:coredns", NODES),
];

/// Writes it all down beside the cluster's start, which does not wait for that.
pub(crate) fn publish(flags: &Flags, control_plane: &ControlPlane, parts: &mut Parts) -> Result<(), Failure> {
    let info = ClusterInfo::new(flags.server(), control_plane.pki.ca_pem());
    let settings = Settings {
        cluster_cidr: flags.cluster_cidr,
        service_cidr: flags.service_cidr,
        second_cluster_cidr: flags.second_family.cluster_cidr,
        second_service_cidr: flags.second_family.service_cidr,
        load_balancer_cidr: Some(flags.load_balancer_cidr),
        dns: dns::address(flags).into_iter().collect(),
        domain: "cluster.local".into(),
        pod_network: Some(flags.pod_network.to_string()),
        kubelet: flags.kubelet.fields(),
        features: flags.features.clone(),
        ingress_ports: Some([flags.ingress_http_port, flags.ingress_https_port]),
    };
    let (server, first, proxy) = (info.server.clone(), shown::first_machine(flags), shown::proxy(flags));
    let settings = move |version: String| {
        let mut first = first.clone();
        first["kubernetesVersion"] = version.into();
        let [cluster, kubelet] = settings.objects(&server, &first);
        [cluster, kubelet, proxy.clone()]
    };
    // Of several machines, the one that leads names itself.
    let public = Membership::read(&flags.data_dir)?.is_none().then_some(info);
    let (client, shutdown) = (control_plane.admin(), parts.shutdown.clone());
    parts.spawn("cluster-info publisher", async move {
        shutdown.run_until_cancelled(written(&client, (public.as_ref(), &settings))).await;
        Ok::<_, Failure>(())
    });
    Ok(())
}

/// Tells anybody who asks where the cluster is.
pub(crate) async fn announce(client: &Client, info: &ClusterInfo) -> Result<(), Failure> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": info.to_data(),
        "metadata": {"name": "cluster-info", "namespace": "kube-public"}});
    apply(&objects::namespaced::<ConfigMap>(client, "kube-public"), &map).await
}

/// What anybody may know, and the ConfigMaps for the version that is served.
type Told<'t> = (Option<&'t ClusterInfo>, &'t (dyn Fn(String) -> [Value; 3] + Sync));

/// Tries until it is written. What is in the way, as a webhook whose pods do not run yet, keeps newcomers out, but is no reason to end a cluster.
async fn written(client: &Client, told: Told<'_>) {
    let [mut pause, longest] = RETRIES;
    while let Err(error) = write(client, told).await {
        tracing::warn!("no machine can join yet: {}", reach::explained(&*error));
        sleep(pause).await;
        pause = (pause * 2).min(longest);
    }
}

async fn write(client: &Client, (public, settings): Told<'_>) -> Result<(), Failure> {
    for map in &settings(client.apiserver_version().await?.git_version) {
        apply(&objects::namespaced::<ConfigMap>(client, "kube-system"), map).await?;
    }
    let map = |name| ("configmaps", name);
    let anybody = [("User", "system:anonymous")];
    let nodes = [("Group", BOOTSTRAPPERS), ("Group", NODES)];
    readable(client, "kube-public", "kubeadm:bootstrap-signer-clusterinfo", map("cluster-info"), &anybody)
        .await?;
    readable(client, "kube-system", "kubeadm:nodes-kubeadm-config", map("kubeadm-config"), &nodes).await?;
    readable(client, "kube-system", "kubeadm:kubelet-config", map("kubelet-config"), &nodes).await?;
    readable(client, "kube-system", "kube-proxy", map("kube-proxy"), &nodes[..1]).await?;
    readable(client, "kube-system", "kubeadm:kubeadm-certs", ("secrets", SharedKeys::SECRET), &nodes[..1])
        .await?;
    for (name, role, group) in BINDINGS {
        bind(client, name, role, json!({"kind": "Group", "apiGroup": RBAC, "name": group})).await?;
    }
    own_roles(client).await?;
    // The last: as soon as a token is good for it, machines join.
    let Some(public) = public else { return Ok(()) };
    announce(client, public).await
}

/// Roles that Kubernetes does not have.
async fn own_roles(client: &Client) -> Result<(), Failure> {
    let group = |name: &str| json!({"kind": "Group", "apiGroup": RBAC, "name": name});
    let certificates = "certificates.k8s.io";
    let requests = "certificatesigningrequests";
    let approver = [
        json!({"verbs": ["get", "list", "watch"], "apiGroups": [certificates], "resources": [requests]}),
        json!({"verbs": ["update"], "apiGroups": [certificates], "resources": [format!("{requests}/approval")]}),
        json!({"verbs": ["approve"], "apiGroups": [certificates], "resources": ["signers"],
            "resourceNames": ["kubernetes.io/kubelet-serving"]}),
        json!({"verbs": ["get"], "apiGroups": [""], "resources": ["services", "endpoints"]}),
        json!({"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"],
            "resourceNames": [api_server_names::CONFIG_MAP]}),
    ];
    let of_nodes = |verb: &str| [json!({"verbs": [verb], "apiGroups": [""], "resources": ["nodes"]})];
    let account = json!({"kind": "ServiceAccount", "name": APPROVER, "namespace": "kube-system"});
    for (name, rules, subject) in [
        ("kubeadm:get-nodes", &of_nodes("get")[..], group(BOOTSTRAPPERS)),
        // Which node it is is looked at when one is deleted: none but its own, and that only if it does not get rid of taints by it.
        ("cluster:nodes-leave", &of_nodes("delete")[..], group(NODES)),
        ("cluster:kubelet-serving-approver", &approver[..], account),
    ] {
        let role = json!({"apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules});
        apply(&objects::all::<ClusterRole>(client), &role).await?;
        bind(client, name, name, subject).await?;
    }
    Ok(())
}

async fn bind(client: &Client, name: &str, role: &str, subject: Value) -> Result<(), Failure> {
    let role = json!({"apiGroup": RBAC, "kind": "ClusterRole", "name": role});
    let binding = json!({"apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding", "metadata": {"name": name},
        "roleRef": role, "subjects": [subject]});
    apply(&objects::all::<ClusterRoleBinding>(client), &binding).await
}

/// Lets some read one object.
async fn readable(
    client: &Client,
    namespace: &str,
    name: &str,
    (resource, object): (&str, &str),
    readers: &[(&str, &str)],
) -> Result<(), Failure> {
    let (version, metadata) = (format!("{RBAC}/v1"), json!({"name": name, "namespace": namespace}));
    let rule =
        json!({"verbs": ["get"], "apiGroups": [""], "resources": [resource], "resourceNames": [object]});
    let role = json!({"apiVersion": version, "kind": "Role", "metadata": metadata, "rules": [rule]});
    apply(&objects::namespaced::<Role>(client, namespace), &role).await?;
    let subjects = readers.iter().map(|(kind, name)| json!({"kind": kind, "apiGroup": RBAC, "name": name}));
    let subjects: Vec<_> = subjects.collect();
    let binding = json!({"apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name}, "subjects": subjects});
    apply(&objects::namespaced::<RoleBinding>(client, namespace), &binding).await
}

/// Makes an object, or what is written here of one that is there.
async fn apply(api: &Api<DynamicObject>, object: &Value) -> Result<(), Failure> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    api.patch(name, &PatchParams::apply("cluster").force(), &Patch::Apply(object)).await?;
    Ok(())
}
