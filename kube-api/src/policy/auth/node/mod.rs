//! The node authorizer: each kubelet may access its own Node, and the objects that the node's pods reference.
//!
//! The authorizer sees only a request's path and selectors. The [`NodeRestriction`](crate::policy::admission)
//! admission plugin checks the objects that a node writes.

mod cached_pods;
mod graph;
mod graph_sync;
mod references;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;

use super::{Authorizer, Decision, PolicyRule, Request, RuleList, rbac};
use crate::catalog::ApiStateReader;
use graph::NodeGraphVertex;
use graph_sync::SyncedGraph;
pub(crate) use references::{VertexType, visit_pod_references};

/// Returns the node name of a kubelet's user, which is empty if the user name has none. Returns `None` for
/// all other users.
pub(crate) fn node_identity(user: &User) -> Option<&str> {
    let node = user.name.strip_prefix("system:node:")?;
    if user.is_in("system:nodes") { Some(node) } else { None }
}

/// Authorizes requests from kubelets.
#[derive(Debug)]
pub(crate) struct NodeAuthorizer {
    graph: Arc<SyncedGraph>,
    /// The static rules that apply to every node.
    rules: Vec<PolicyRule>,
}

/// The reason in a [`Decision`] that does not allow a request, which the client sees. Empty if none is given.
type DenialReason = String;

const READ_VERBS: &[&str] = &["get", "list", "watch"];
const UPDATE_VERBS: &[&str] = &["update", "patch"];
const OWNER_VERBS: &[&str] = &["get", "create", "update", "patch", "delete"];
const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

impl NodeAuthorizer {
    pub(crate) fn new(reader: &ApiStateReader) -> Self {
        Self { graph: SyncedGraph::start(reader), rules: rbac::role_rules(reader.level(), "system:node") }
    }

    async fn authorize_kubelet(&self, node: &str, request: &Request) -> Result<(), DenialReason> {
        let info = &request.info;
        if !info.is_resource {
            return self.authorize_by_static_rules(info);
        }

        match (info.group.as_str(), info.resource.as_str(), info.subresource.as_str()) {
            ("", "secrets", _) => self.authorize_read_namespaced(node, VertexType::Secret, info).await,
            ("", "configmaps", _) => self.authorize_read_namespaced(node, VertexType::ConfigMap, info).await,
            ("", "serviceaccounts", "") if info.verb.as_str() == "get" => {
                self.authorize_read_namespaced(node, VertexType::ServiceAccount, info).await
            }
            ("", "serviceaccounts", _) => self.authorize_create_token(node, info).await,
            ("", "persistentvolumeclaims", "status") => {
                require_verb(UPDATE_VERBS, info, "can only get/update/patch this type")?;
                self.authorize_related(node, VertexType::Pvc, info).await
            }
            ("", "persistentvolumeclaims", _) => self.authorize_get(node, VertexType::Pvc, info).await,
            ("", "persistentvolumes", _) => self.authorize_get(node, VertexType::Pv, info).await,
            ("resource.k8s.io", "resourceclaims", _) => {
                self.authorize_get(node, VertexType::ResourceClaim, info).await
            }
            ("storage.k8s.io", "volumeattachments", _) => {
                self.authorize_get(node, VertexType::VolumeAttachment, info).await
            }
            ("resource.k8s.io", "resourceslices", _) => self.authorize_resource_slice(node, request).await,
            ("certificates.k8s.io", "podcertificaterequests", _) => {
                self.authorize_pod_certificate_request(node, request).await
            }
            ("coordination.k8s.io", "leases", _) => authorize_lease(node, info),
            ("storage.k8s.io", "csinodes", _) => authorize_csi_node(node, info),
            ("", "nodes", subresource) => authorize_node(node, subresource, info),
            ("", "pods", subresource) => self.authorize_pod(node, subresource, request).await,
            _ => self.authorize_by_static_rules(info),
        }
    }

    fn authorize_by_static_rules(&self, info: &RequestInfo) -> Result<(), DenialReason> {
        if self.rules.iter().any(|rule| rule.allows(info)) { Ok(()) } else { Err(DenialReason::new()) }
    }

    /// Allows the request if the graph has a path from the object to the node.
    async fn authorize_related(
        &self,
        node: &str,
        vertex_type: VertexType,
        info: &RequestInfo,
    ) -> Result<(), DenialReason> {
        if info.name.is_empty() {
            return Err("No Object name found".to_owned());
        }
        let vertex = NodeGraphVertex::new(vertex_type, &info.namespace, &info.name);
        if self.graph.wait_for_path(node, &vertex).await {
            return Ok(());
        }
        Err(format!("no relationship found between node '{node}' and this object"))
    }

    async fn authorize_get(
        &self,
        node: &str,
        vertex_type: VertexType,
        info: &RequestInfo,
    ) -> Result<(), DenialReason> {
        require_verb(&["get"], info, "can only get individual resources of this type")?;
        require_no_subresource(info, "cannot get subresource")?;
        self.authorize_related(node, vertex_type, info).await
    }

    async fn authorize_read_namespaced(
        &self,
        node: &str,
        vertex_type: VertexType,
        info: &RequestInfo,
    ) -> Result<(), DenialReason> {
        require_verb(READ_VERBS, info, "can only read resources of this type")?;
        require_no_subresource(info, "cannot read subresource")?;
        if info.namespace.is_empty() {
            return Err("can only read namespaced object of this type".to_owned());
        }
        self.authorize_related(node, vertex_type, info).await
    }

    async fn authorize_create_token(&self, node: &str, info: &RequestInfo) -> Result<(), DenialReason> {
        let detail = "can only create tokens for individual service accounts";
        require_verb(&["create"], info, detail)?;
        if info.name.is_empty() {
            return Err(detail.to_owned());
        }
        if info.subresource != "token" {
            return Err("can only create token subresource of serviceaccount".to_owned());
        }
        self.authorize_related(node, VertexType::ServiceAccount, info).await
    }

    async fn authorize_resource_slice(&self, node: &str, request: &Request) -> Result<(), DenialReason> {
        let info = &request.info;
        require_no_subresource(info, "cannot authorize ResourceSlice subresources")?;
        match info.verb.as_str() {
            // `NodeRestriction` admission checks the ResourceSlice that the node creates.
            "create" => Ok(()),
            "get" | "update" | "patch" | "delete" => {
                self.authorize_related(node, VertexType::ResourceSlice, info).await
            }
            "watch" | "list" | "deletecollection" if has_node_field_selector(request, node) => Ok(()),
            "watch" | "list" | "deletecollection" => {
                Err("can only list/watch/deletecollection resourceslices with nodeName field selector"
                    .to_owned())
            }
            _ => {
                let verbs = "get, watch, list, create, update, patch, delete, deletecollection";
                Err(format!("only the following verbs are allowed for a ResourceSlice: {verbs}"))
            }
        }
    }

    async fn authorize_pod_certificate_request(
        &self,
        node: &str,
        request: &Request,
    ) -> Result<(), DenialReason> {
        let info = &request.info;
        require_no_subresource(
            info,
            "nodes may not access the status subresource of PodCertificateRequests",
        )?;
        match info.verb.as_str() {
            // `NodeRestriction` admission checks the PodCertificateRequest that the node creates.
            "create" => Ok(()),
            "get" => self.authorize_related(node, VertexType::PodCertificateRequest, info).await,
            "list" | "watch" if has_node_field_selector(request, node) => Ok(()),
            "list" | "watch" => {
                Err("can only list/watch podcertificaterequests with nodeName field selector".to_owned())
            }
            verb => Err(format!("nodes may not {verb} podcertificaterequests")),
        }
    }

    async fn authorize_pod(
        &self,
        node: &str,
        subresource: &str,
        request: &Request,
    ) -> Result<(), DenialReason> {
        let info = &request.info;
        match (subresource, info.verb.as_str()) {
            ("", "get") => self.authorize_related(node, VertexType::Pod, info).await,
            ("", "list" | "watch") if has_node_field_selector(request, node) => Ok(()),
            ("", "list" | "watch") if !info.name.is_empty() => {
                self.authorize_related(node, VertexType::Pod, info).await
            }
            ("", "list" | "watch") => {
                Err("can only list/watch pods with spec.nodeName field selector".to_owned())
            }
            // `NodeRestriction` admission checks that the pod belongs to the node.
            ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create") => Ok(()),
            _ => Err(DenialReason::new()),
        }
    }
}

/// Whether the request has a field selector that limits `spec.nodeName` to this node.
fn has_node_field_selector(request: &Request, node: &str) -> bool {
    request.fields.exact("spec.nodeName") == Some(node)
}

fn require_verb(verbs: &[&str], info: &RequestInfo, detail: &str) -> Result<(), DenialReason> {
    if verbs.contains(&info.verb.as_str()) { Ok(()) } else { Err(detail.to_owned()) }
}

fn require_no_subresource(info: &RequestInfo, detail: &str) -> Result<(), DenialReason> {
    if info.subresource.is_empty() { Ok(()) } else { Err(detail.to_owned()) }
}

/// Requires the object to have the node's name. For a create, `NodeRestriction` admission checks the name instead.
fn require_node_name(node: &str, info: &RequestInfo, detail: &str) -> Result<(), DenialReason> {
    if info.verb.as_str() == "create" || info.name == node { Ok(()) } else { Err(detail.to_owned()) }
}

fn authorize_lease(node: &str, info: &RequestInfo) -> Result<(), DenialReason> {
    require_verb(OWNER_VERBS, info, "can only get, create, update, patch, or delete a node lease")?;
    if info.namespace != NODE_LEASE_NAMESPACE {
        return Err(format!("can only access leases in the {NODE_LEASE_NAMESPACE:?} system namespace"));
    }
    require_node_name(node, info, "can only access node lease with the same name as the requesting node")
}

fn authorize_csi_node(node: &str, info: &RequestInfo) -> Result<(), DenialReason> {
    require_verb(OWNER_VERBS, info, "can only get, create, update, patch, or delete a CSINode")?;
    require_no_subresource(info, "cannot authorize CSINode subresources")?;
    require_node_name(node, info, "can only access CSINode with the same name as the requesting node")
}

/// Authorizes access to Node objects. For writes, `NodeRestriction` admission checks that the Node is the
/// kubelet's own.
fn authorize_node(node: &str, subresource: &str, info: &RequestInfo) -> Result<(), DenialReason> {
    match (subresource, info.verb.as_str(), info.name.as_str()) {
        ("", "create" | "update" | "patch", _) | ("status", "update" | "patch", _) => Ok(()),
        ("", "get" | "list" | "watch", name) if name == node => Ok(()),
        ("", "get" | "list" | "watch", "") => {
            Err(format!("node '{node}' cannot read all nodes, only its own Node object"))
        }
        ("", "get" | "list" | "watch", other) => {
            Err(format!("node '{node}' cannot read '{other}', only its own Node object"))
        }
        _ => Err(DenialReason::new()),
    }
}

fn deletes_other_node(node: &str, info: &RequestInfo) -> bool {
    (info.group.as_str(), info.resource.as_str(), info.verb.as_str()) == ("", "nodes", "delete")
        && info.name != node
}

#[async_trait]
impl Authorizer for NodeAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        let user = &request.user;
        let result = match node_identity(user) {
            None => Err(DenialReason::new()),
            Some("") => Err(format!("unknown node for user {:?}", user.name)),
            // Explicitly deny deleting another Node: an RBAC role may let kubelets delete Nodes so that each
            // can deregister itself, and admission would reject only deletes of Nodes that exist.
            Some(node) if deletes_other_node(node, &request.info) => {
                return Decision::Deny(format!("node '{node}' cannot delete another node").into());
            }
            Some(node) => self.authorize_kubelet(node, request).await,
        };

        // A request that is not allowed here is left to the later authorizers, such as RBAC.
        match result {
            Ok(()) => Decision::Allow(Arc::default()),
            Err(reason) => Decision::NoOpinion(reason.into()),
        }
    }

    async fn rules(&self, user: &User, _namespace: &str) -> RuleList {
        match node_identity(user) {
            None => RuleList::default(),
            Some(_) => RuleList {
                is_incomplete: true,
                error: "node authorizer does not support user rule resolution".to_owned(),
                ..RuleList::default()
            },
        }
    }
}
