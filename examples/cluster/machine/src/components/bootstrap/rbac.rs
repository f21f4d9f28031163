//! Publishes `cluster-info`, and the RBAC roles that machines need before and after they join.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_compose::objects::{self, apply};
use kube_node::internal::ClusterInfo;
use serde_json::{Value, json};

use crate::components::control_plane::{ControlPlaneHandle, api_server_names};
use crate::components::ha;
use crate::resolve::specs::ControlPlaneSpec;
use crate::state::membership::ControlPlaneMembership;
use crate::state::rollout;
use crate::state::shared_keys::SharedKeys;

const RBAC: &str = "rbac.authorization.k8s.io";
/// The group of users that authenticate with a join bootstrap token.
pub(crate) const BOOTSTRAPPERS: &str = "system:bootstrappers:kubeadm:default-node-token";
const NODES: &str = "system:nodes";
/// The ServiceAccount that approves kubelet serving certificates.
pub(crate) const APPROVER: &str = "kubelet-serving-approver";

/// The ClusterRoleBindings, as name, role and group. The first three match kubeadm's. The others give nodes
/// the roles of the proxy, network policy and DNS components, which have their own identities on the first
/// machine but use the node's identity on joined machines.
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

/// Applies the RBAC objects, `cluster-info` and any prepared tokens in the background.
pub(crate) async fn allow_joining(
    spec: &ControlPlaneSpec,
    ControlPlaneHandle { assembly, pki }: &ControlPlaneHandle,
) -> Result<(), Failure> {
    // In an HA control plane, the leader publishes its own address instead.
    let cluster_info = ControlPlaneMembership::read(&spec.node.data_dir)?
        .is_none()
        .then(|| ClusterInfo::new(spec.endpoint.url(), pki.ca_pem()));
    let write = move |admin: Client| {
        let cluster_info = cluster_info.clone();
        async move { apply_join_objects(&admin, cluster_info.as_ref()).await }
    };

    assembly.reconcile_once("the objects that machines need to join", write).await;
    super::prepared_tokens::start(&spec.node.data_dir, assembly).await;
    Ok(())
}

/// Lets a joining control plane node read the Lease that it compares with its store.
pub(crate) async fn allow_store_check(client: &Client) -> Result<(), Failure> {
    let lease = ("coordination.k8s.io", "leases", ha::LEASE);
    grant_get(client, "kube-system", "cluster:store-check", lease, &[("Group", BOOTSTRAPPERS)]).await
}

/// Publishes the API server's address and CA in the anonymously readable `cluster-info` ConfigMap.
pub(crate) async fn publish_cluster_info(client: &Client, info: &ClusterInfo) -> Result<(), Failure> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": info.to_data(),
        "metadata": {"name": "cluster-info", "namespace": "kube-public"}});
    apply(&objects::namespaced::<ConfigMap>(client, "kube-public"), &map).await
}

async fn apply_join_objects(client: &Client, cluster_info: Option<&ClusterInfo>) -> Result<(), Failure> {
    let map = |name| ("", "configmaps", name);
    let anonymous = [("User", "system:anonymous")];
    let nodes = [("Group", BOOTSTRAPPERS), ("Group", NODES)];

    grant_get(client, "kube-public", "kubeadm:bootstrap-signer-clusterinfo", map("cluster-info"), &anonymous)
        .await?;
    grant_get(client, "kube-system", "kubeadm:nodes-kubeadm-config", map("kubeadm-config"), &nodes).await?;
    grant_get(client, "kube-system", "kubeadm:kubelet-config", map("kubelet-config"), &nodes).await?;
    grant_get(client, "kube-system", "cluster:rollout", map(rollout::CONFIG_MAP), &nodes[1..]).await?;
    grant_get(client, "kube-system", "kube-proxy", map("kube-proxy"), &nodes[..1]).await?;
    grant_get(
        client,
        "kube-system",
        "kubeadm:kubeadm-certs",
        ("", "secrets", SharedKeys::SECRET),
        &nodes[..1],
    )
    .await?;

    for (name, role, group) in BINDINGS {
        bind(client, name, role, json!({"kind": "Group", "apiGroup": RBAC, "name": group})).await?;
    }
    apply_custom_roles(client).await?;

    // Publish `cluster-info` last, because machines can join as soon as it is signed for their token.
    let Some(cluster_info) = cluster_info else { return Ok(()) };
    publish_cluster_info(client, cluster_info).await
}

/// Applies the ClusterRoles that upstream Kubernetes does not have, and their bindings.
async fn apply_custom_roles(client: &Client) -> Result<(), Failure> {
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

    let node_rule = |verb: &str| [json!({"verbs": [verb], "apiGroups": [""], "resources": ["nodes"]})];
    let tunnel = [json!({"verbs": ["get"], "nonResourceURLs": [kube_api::node::reverse::PATH]})];
    let identity = [
        json!({"verbs": ["list"], "apiGroups": [""], "resources": ["namespaces"], "resourceNames": ["kube-system"]}),
    ];
    let account = json!({"kind": "ServiceAccount", "name": APPROVER, "namespace": "kube-system"});

    for (name, rules, subject) in [
        ("kubeadm:get-nodes", &node_rule("get")[..], group(BOOTSTRAPPERS)),
        ("cluster:bootstrappers-read-identity", &identity[..], group(BOOTSTRAPPERS)),
        // Admission restricts this permission: a node may delete only its own Node, and only if the deletion
        // would not remove taints from the node.
        ("cluster:nodes-leave", &node_rule("delete")[..], group(NODES)),
        ("cluster:nodes-open-tunnels", &tunnel[..], group(NODES)),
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

/// Grants `readers` the `get` verb on one object, through a Role and a RoleBinding.
async fn grant_get(
    client: &Client,
    namespace: &str,
    name: &str,
    (group, resource, object): (&str, &str, &str),
    readers: &[(&str, &str)],
) -> Result<(), Failure> {
    let version = format!("{RBAC}/v1");
    let metadata = json!({"name": name, "namespace": namespace});
    let rule =
        json!({"verbs": ["get"], "apiGroups": [group], "resources": [resource], "resourceNames": [object]});
    let role = json!({"apiVersion": version, "kind": "Role", "metadata": metadata, "rules": [rule]});
    apply(&objects::namespaced::<Role>(client, namespace), &role).await?;

    let subjects = readers.iter().map(|(kind, name)| json!({"kind": kind, "apiGroup": RBAC, "name": name}));
    let subjects: Vec<_> = subjects.collect();
    let binding = json!({"apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name}, "subjects": subjects});
    apply(&objects::namespaced::<RoleBinding>(client, namespace), &binding).await
}
