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

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
const RBAC_VERSION: &str = "rbac.authorization.k8s.io/v1";
/// The group of users that authenticate with a join bootstrap token.
pub(crate) const BOOTSTRAPPERS: &str = "system:bootstrappers:kubeadm:default-node-token";
const NODES: &str = "system:nodes";
/// The ServiceAccount that approves kubelet serving certificates.
pub(crate) const APPROVER: &str = "kubelet-serving-approver";

/// A ClusterRoleBinding that gives an existing ClusterRole to a group.
struct GroupBinding {
    name: &'static str,
    role: &'static str,
    group: &'static str,
}

const BINDINGS: [GroupBinding; 6] = [
    // These three match kubeadm's.
    GroupBinding {
        name: "kubeadm:kubelet-bootstrap",
        role: "system:node-bootstrapper",
        group: BOOTSTRAPPERS,
    },
    GroupBinding {
        name: "kubeadm:node-autoapprove-bootstrap",
        role: "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        group: BOOTSTRAPPERS,
    },
    GroupBinding {
        name: "kubeadm:node-autoapprove-certificate-rotation",
        role: "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        group: NODES,
    },
    // The proxy, network policy and DNS components have their own identities on the first machine, but use the
    // node's identity on joined machines.
    GroupBinding { name: "cluster:nodes-serve-services", role: "system:node-proxier", group: NODES },
    GroupBinding { name: "cluster:nodes-keep-policies", role: "system:network-policies", group: NODES },
    GroupBinding { name: "cluster:nodes-serve-dns", role: "system:coredns", group: NODES },
];

/// Applies the RBAC objects, `cluster-info` and any prepared tokens in the background.
pub(crate) async fn allow_joining(
    spec: &ControlPlaneSpec,
    control_plane: &ControlPlaneHandle,
) -> Result<(), Failure> {
    let ControlPlaneHandle { assembly, pki } = control_plane;

    // In an HA control plane, the leader publishes its own address instead.
    let is_member = ControlPlaneMembership::read(&spec.node.data_dir)?.is_some();
    let cluster_info =
        if is_member { None } else { Some(ClusterInfo::new(spec.endpoint.url(), pki.ca_pem())) };

    assembly
        .reconcile_once("the objects that machines need to join", move |admin| {
            apply_join_objects(admin, cluster_info.clone())
        })
        .await;
    super::prepared_tokens::start(&spec.node.data_dir, assembly).await;
    Ok(())
}

/// Lets a joining control plane node read the Lease that it compares with its store.
pub(crate) async fn allow_store_check(client: &Client) -> Result<(), Failure> {
    let rule = get_rule("coordination.k8s.io", "leases", ha::LEASE);
    apply_role(client, "kube-system", "cluster:store-check", rule, &[group(BOOTSTRAPPERS)]).await
}

/// Publishes the API server's address and CA in the anonymously readable `cluster-info` ConfigMap.
pub(crate) async fn publish_cluster_info(client: &Client, info: &ClusterInfo) -> Result<(), Failure> {
    let map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "cluster-info", "namespace": "kube-public"},
        "data": info.to_data(),
    });
    apply(&objects::namespaced::<ConfigMap>(client, "kube-public"), &map).await
}

async fn apply_join_objects(client: Client, cluster_info: Option<ClusterInfo>) -> Result<(), Failure> {
    apply_reader_roles(&client).await?;
    for binding in BINDINGS {
        apply_cluster_role_binding(&client, binding.name, binding.role, group(binding.group)).await?;
    }
    apply_custom_roles(&client).await?;

    // Publish `cluster-info` last, because machines can join as soon as it is signed for their token.
    if let Some(cluster_info) = &cluster_info {
        publish_cluster_info(&client, cluster_info).await?;
    }
    Ok(())
}

/// Applies the Roles that each allow reading one ConfigMap or Secret, and their bindings.
async fn apply_reader_roles(client: &Client) -> Result<(), Failure> {
    let anonymous = [json!({"kind": "User", "apiGroup": RBAC_GROUP, "name": "system:anonymous"})];
    let bootstrappers = [group(BOOTSTRAPPERS)];
    let nodes = [group(NODES)];
    let all_machines = [group(BOOTSTRAPPERS), group(NODES)];

    let rule = get_rule("", "configmaps", "cluster-info");
    apply_role(client, "kube-public", "kubeadm:bootstrap-signer-clusterinfo", rule, &anonymous).await?;

    let rule = get_rule("", "configmaps", "kubeadm-config");
    apply_role(client, "kube-system", "kubeadm:nodes-kubeadm-config", rule, &all_machines).await?;

    let rule = get_rule("", "configmaps", "kubelet-config");
    apply_role(client, "kube-system", "kubeadm:kubelet-config", rule, &all_machines).await?;

    let rule = get_rule("", "configmaps", rollout::CONFIG_MAP);
    apply_role(client, "kube-system", "cluster:rollout", rule, &nodes).await?;

    let rule = get_rule("", "configmaps", "kube-proxy");
    apply_role(client, "kube-system", "kube-proxy", rule, &bootstrappers).await?;

    let rule = get_rule("", "secrets", SharedKeys::SECRET);
    apply_role(client, "kube-system", "kubeadm:kubeadm-certs", rule, &bootstrappers).await
}

/// Applies the ClusterRoles that upstream Kubernetes does not have, and their bindings.
async fn apply_custom_roles(client: &Client) -> Result<(), Failure> {
    let rules = json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["nodes"]}]);
    apply_cluster_role(client, "kubeadm:get-nodes", rules, group(BOOTSTRAPPERS)).await?;

    let rules = json!([
        {"verbs": ["list"], "apiGroups": [""], "resources": ["namespaces"], "resourceNames": ["kube-system"]},
    ]);
    apply_cluster_role(client, "cluster:bootstrappers-read-identity", rules, group(BOOTSTRAPPERS)).await?;

    // Admission restricts this permission: a node may delete only its own Node, and only if the deletion
    // would not remove taints from the node.
    let rules = json!([{"verbs": ["delete"], "apiGroups": [""], "resources": ["nodes"]}]);
    apply_cluster_role(client, "cluster:nodes-leave", rules, group(NODES)).await?;

    let rules = json!([{"verbs": ["get"], "nonResourceURLs": [kube_api::node::reverse::PATH]}]);
    apply_cluster_role(client, "cluster:nodes-open-tunnels", rules, group(NODES)).await?;

    let approver = json!({"kind": "ServiceAccount", "name": APPROVER, "namespace": "kube-system"});
    apply_cluster_role(client, "cluster:kubelet-serving-approver", approver_rules(), approver).await
}

fn approver_rules() -> Value {
    json!([
        {
            "verbs": ["get", "list", "watch"],
            "apiGroups": ["certificates.k8s.io"],
            "resources": ["certificatesigningrequests"],
        },
        {
            "verbs": ["update"],
            "apiGroups": ["certificates.k8s.io"],
            "resources": ["certificatesigningrequests/approval"],
        },
        {
            "verbs": ["approve"],
            "apiGroups": ["certificates.k8s.io"],
            "resources": ["signers"],
            "resourceNames": ["kubernetes.io/kubelet-serving"],
        },
        // The approver reads these to learn which names and IPs are reserved.
        {"verbs": ["get"], "apiGroups": [""], "resources": ["services", "endpoints"]},
        get_rule("", "configmaps", api_server_names::CONFIG_MAP),
    ])
}

/// Applies a ClusterRole, and a ClusterRoleBinding of the same name for `subject`.
async fn apply_cluster_role(
    client: &Client,
    name: &str,
    rules: Value,
    subject: Value,
) -> Result<(), Failure> {
    let role = json!({
        "apiVersion": RBAC_VERSION,
        "kind": "ClusterRole",
        "metadata": {"name": name},
        "rules": rules,
    });
    apply(&objects::all::<ClusterRole>(client), &role).await?;
    apply_cluster_role_binding(client, name, name, subject).await
}

async fn apply_cluster_role_binding(
    client: &Client,
    name: &str,
    role: &str,
    subject: Value,
) -> Result<(), Failure> {
    let binding = json!({
        "apiVersion": RBAC_VERSION,
        "kind": "ClusterRoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": RBAC_GROUP, "kind": "ClusterRole", "name": role},
        "subjects": [subject],
    });
    apply(&objects::all::<ClusterRoleBinding>(client), &binding).await
}

/// Applies a Role with one rule, and a RoleBinding of the same name for `subjects`.
async fn apply_role(
    client: &Client,
    namespace: &str,
    name: &str,
    rule: Value,
    subjects: &[Value],
) -> Result<(), Failure> {
    let role = json!({
        "apiVersion": RBAC_VERSION,
        "kind": "Role",
        "metadata": {"name": name, "namespace": namespace},
        "rules": [rule],
    });
    apply(&objects::namespaced::<Role>(client, namespace), &role).await?;

    let binding = json!({
        "apiVersion": RBAC_VERSION,
        "kind": "RoleBinding",
        "metadata": {"name": name, "namespace": namespace},
        "roleRef": {"apiGroup": RBAC_GROUP, "kind": "Role", "name": name},
        "subjects": subjects,
    });
    apply(&objects::namespaced::<RoleBinding>(client, namespace), &binding).await
}

/// Returns the rule that allows the `get` verb on one object.
fn get_rule(api_group: &str, resource: &str, name: &str) -> Value {
    json!({"verbs": ["get"], "apiGroups": [api_group], "resources": [resource], "resourceNames": [name]})
}

/// Returns the subject that stands for a group.
fn group(name: &str) -> Value {
    json!({"kind": "Group", "apiGroup": RBAC_GROUP, "name": name})
}
