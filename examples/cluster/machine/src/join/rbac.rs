//! `cluster-info`, and the roles of machines before and after they join.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use kube::Client;
use kube_cluster_compose::objects::apply;
use kube_cluster_compose::{Failure, objects};
use kube_node::identity::ClusterInfo;
use serde_json::{Value, json};

use crate::control_plane::ControlPlane;
use crate::ha::{Membership, SharedKeys};
use crate::{MachineConfig, api_server_names};

const RBAC: &str = "rbac.authorization.k8s.io";
/// Whoever shows a token that is for joining.
pub(crate) const BOOTSTRAPPERS: &str = "system:bootstrappers:kubeadm:default-node-token";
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

/// Writes the roles and `cluster-info` in the background.
pub(crate) async fn allow_joining(
    machine: &MachineConfig,
    ControlPlane { assembly, pki }: &ControlPlane,
) -> Result<(), Failure> {
    // Of several machines, the one that leads names itself.
    let public = Membership::read(&machine.data_dir)?
        .is_none()
        .then(|| ClusterInfo::new(machine.server(), pki.ca_pem()));
    let write = move |admin: Client| {
        let public = public.clone();
        async move { write(&admin, public.as_ref()).await }
    };
    assembly.reconcile_once("the objects that machines need to join", write).await;
    Ok(())
}

/// Tells anybody who asks where the cluster is.
pub(crate) async fn announce(client: &Client, info: &ClusterInfo) -> Result<(), Failure> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": info.to_data(),
        "metadata": {"name": "cluster-info", "namespace": "kube-public"}});
    apply(&objects::namespaced::<ConfigMap>(client, "kube-public"), &map).await
}

async fn write(client: &Client, public: Option<&ClusterInfo>) -> Result<(), Failure> {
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
