//! Publishes `cluster-info`, and the RBAC roles that machines need before and after they join.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};
use kube::Client;
use kube::api::ObjectMeta;
use kube_cluster_compose::Failure;
use kube_cluster_compose::objects::{self, apply};
use kube_ctrl_informer::Field;
use kube_node::internal::ClusterInfo;
use serde_json::to_value;

use crate::components::control_plane::{ControlPlaneHandle, api_server_names};
use crate::components::ha;
use crate::resolve::specs::ControlPlaneSpec;
use crate::state::membership::ControlPlaneMembership;
use crate::state::rollout;
use crate::state::shared_keys::SharedKeys;

const CORE_GROUP: &str = "";
const CERTIFICATES_GROUP: &str = "certificates.k8s.io";
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The group of users that authenticate with a join bootstrap token.
pub(crate) const BOOTSTRAPPERS: &str = "system:bootstrappers:kubeadm:default-node-token";
pub(crate) const NODES: &str = "system:nodes";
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
    let rule = object_rule("get", "coordination.k8s.io", "leases", ha::LEASE);
    apply_role(client, "kube-system", "cluster:store-check", rule, &[group(BOOTSTRAPPERS)]).await
}

/// Publishes the API server's address and CA in the anonymously readable `cluster-info` ConfigMap.
pub(crate) async fn publish_cluster_info(client: &Client, info: &ClusterInfo) -> Result<(), Failure> {
    let map = ConfigMap {
        metadata: namespaced_metadata("kube-public", "cluster-info"),
        data: Some(serde_json::from_value(info.to_data())?),
        ..ConfigMap::default()
    };
    let map = to_value(map)?;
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
    let anonymous = [subject("User", "system:anonymous")];
    let bootstrappers = [group(BOOTSTRAPPERS)];
    let nodes = [group(NODES)];
    let all_machines = [group(BOOTSTRAPPERS), group(NODES)];

    let rule = config_map_rule("cluster-info");
    apply_role(client, "kube-public", "kubeadm:bootstrap-signer-clusterinfo", rule, &anonymous).await?;

    let rule = config_map_rule("kubeadm-config");
    apply_role(client, "kube-system", "kubeadm:nodes-kubeadm-config", rule, &all_machines).await?;

    let rule = config_map_rule("kubelet-config");
    apply_role(client, "kube-system", "kubeadm:kubelet-config", rule, &all_machines).await?;

    let rule = config_map_rule(rollout::CONFIG_MAP);
    apply_role(client, "kube-system", "cluster:rollout", rule, &nodes).await?;

    let rule = config_map_rule("kube-proxy");
    apply_role(client, "kube-system", "kube-proxy", rule, &bootstrappers).await?;

    let rule = object_rule("get", CORE_GROUP, "secrets", SharedKeys::SECRET);
    apply_role(client, "kube-system", "kubeadm:kubeadm-certs", rule, &bootstrappers).await
}

/// Applies the ClusterRoles that upstream Kubernetes does not have, and their bindings.
async fn apply_custom_roles(client: &Client) -> Result<(), Failure> {
    let rules = vec![resource_rule(&["get"], CORE_GROUP, &["nodes"])];
    apply_cluster_role(client, "kubeadm:get-nodes", rules, group(BOOTSTRAPPERS)).await?;

    let rules = vec![object_rule("list", CORE_GROUP, "namespaces", "kube-system")];
    apply_cluster_role(client, "cluster:bootstrappers-read-identity", rules, group(BOOTSTRAPPERS)).await?;

    // Admission restricts this permission: a node may delete only its own Node, and only if the deletion
    // would not remove taints from the node.
    let rules = vec![resource_rule(&["delete"], CORE_GROUP, &["nodes"])];
    apply_cluster_role(client, "cluster:nodes-leave", rules, group(NODES)).await?;

    let rules = vec![PolicyRule {
        verbs: strings(&["get"]),
        non_resource_urls: Some(strings(&[kube_api::node::reverse::PATH])),
        ..PolicyRule::default()
    }];
    apply_cluster_role(client, "cluster:nodes-open-tunnels", rules, group(NODES)).await?;

    let approver = Subject {
        api_group: None,
        kind: "ServiceAccount".to_owned(),
        name: APPROVER.to_owned(),
        namespace: Some("kube-system".to_owned()),
    };
    apply_cluster_role(client, "cluster:kubelet-serving-approver", approver_rules(), approver).await
}

fn approver_rules() -> Vec<PolicyRule> {
    vec![
        resource_rule(&["get", "list", "watch"], CERTIFICATES_GROUP, &["certificatesigningrequests"]),
        resource_rule(&["update"], CERTIFICATES_GROUP, &["certificatesigningrequests/approval"]),
        object_rule("approve", CERTIFICATES_GROUP, "signers", "kubernetes.io/kubelet-serving"),
        // The approver reads these to learn which names and IPs are reserved.
        resource_rule(&["get"], CORE_GROUP, &["services", "endpoints"]),
        config_map_rule(api_server_names::CONFIG_MAP),
    ]
}

/// Applies a ClusterRole, and a ClusterRoleBinding of the same name for `subject`.
async fn apply_cluster_role(
    client: &Client,
    name: &str,
    rules: Vec<PolicyRule>,
    subject: Subject,
) -> Result<(), Failure> {
    let role =
        to_value(ClusterRole { metadata: metadata(name), rules: Some(rules), aggregation_rule: None })?;
    apply(&objects::all::<ClusterRole>(client), &role).await?;
    apply_cluster_role_binding(client, name, name, subject).await
}

async fn apply_cluster_role_binding(
    client: &Client,
    name: &str,
    role: &str,
    subject: Subject,
) -> Result<(), Failure> {
    let binding = to_value(ClusterRoleBinding {
        metadata: metadata(name),
        role_ref: role_ref("ClusterRole", role),
        subjects: Some(vec![subject]),
    })?;
    apply(&objects::all::<ClusterRoleBinding>(client), &binding).await
}

/// Applies a Role with one rule, and a RoleBinding of the same name for `subjects`.
async fn apply_role(
    client: &Client,
    namespace: &str,
    name: &str,
    rule: PolicyRule,
    subjects: &[Subject],
) -> Result<(), Failure> {
    let role = to_value(Role { metadata: namespaced_metadata(namespace, name), rules: Some(vec![rule]) })?;
    apply(&objects::namespaced::<Role>(client, namespace), &role).await?;

    let binding = to_value(RoleBinding {
        metadata: namespaced_metadata(namespace, name),
        role_ref: role_ref("Role", name),
        subjects: Some(subjects.to_vec()),
    })?;
    apply(&objects::namespaced::<RoleBinding>(client, namespace), &binding).await
}

/// Returns the rule that allows `verbs` on all objects of `resources`.
fn resource_rule(verbs: &[&str], api_group: &str, resources: &[&str]) -> PolicyRule {
    PolicyRule {
        verbs: strings(verbs),
        api_groups: Some(strings(&[api_group])),
        resources: Some(strings(resources)),
        ..PolicyRule::default()
    }
}

/// Returns the rule that allows one verb on one object.
fn object_rule(verb: &str, api_group: &str, resource: &str, name: &str) -> PolicyRule {
    PolicyRule { resource_names: Some(strings(&[name])), ..resource_rule(&[verb], api_group, &[resource]) }
}

/// Returns the rule that allows reading one ConfigMap.
pub(crate) fn config_map_rule(name: &str) -> PolicyRule {
    object_rule("get", CORE_GROUP, "configmaps", name)
}

pub(crate) fn group(name: &str) -> Subject {
    subject("Group", name)
}

fn subject(kind: &str, name: &str) -> Subject {
    Subject {
        api_group: Some(RBAC_GROUP.to_owned()),
        kind: kind.to_owned(),
        name: name.to_owned(),
        namespace: None,
    }
}

pub(crate) fn role_ref(kind: &str, name: &str) -> RoleRef {
    RoleRef { api_group: Field::of(RBAC_GROUP.to_owned()), kind: kind.to_owned(), name: name.to_owned() }
}

pub(crate) fn metadata(name: &str) -> ObjectMeta {
    ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() }
}

fn namespaced_metadata(namespace: &str, name: &str) -> ObjectMeta {
    ObjectMeta { namespace: Some(namespace.to_owned()), ..metadata(name) }
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().copied().map(str::to_owned).collect()
}
