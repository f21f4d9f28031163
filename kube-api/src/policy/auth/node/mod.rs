//! What the agents of nodes may do: each for its own node, and for what the pods there refer to.
//!
//! What a request is for can be seen before it is read, and the rest is checked when it is:
//! [`NodeRestriction`](crate::policy::admission) looks at what a node writes.

mod follow;
mod graph;
mod references;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_storage::request::RequestInfo;
use kube_api_storage::user::User;

use super::{Attributes, Authorizer, Decision, PolicyRule, Question, RuleList, Verdict, rbac};
use crate::catalog::Reader;
use follow::Relations;
use graph::Thing;
pub(crate) use references::{What, of_pod};

/// The node that a user is the agent of, empty for one that nobody knows; `None` for everybody else.
pub(crate) fn node_of(user: &User) -> Option<&str> {
    user.name.strip_prefix("system:node:").filter(|_| user.is_in("system:nodes"))
}

/// Decides about the agents of nodes.
#[derive(Debug)]
pub(crate) struct NodeAuthorizer {
    relations: Arc<Relations>,
    /// What every node may do.
    rules: Vec<PolicyRule>,
}

/// Why not; empty for no reason.
type Refusal = String;

const READ: &[&str] = &["get", "list", "watch"];
const CHANGE: &[&str] = &["update", "patch"];
const OWN: &[&str] = &["get", "create", "update", "patch", "delete"];
const LEASES: &str = "kube-node-lease";

impl NodeAuthorizer {
    pub(crate) fn new(reader: &Reader) -> Self {
        Self { relations: Relations::follow(reader), rules: rbac::role_rules(reader.level(), "system:node") }
    }

    async fn decide(&self, node: &str, question: &Question) -> Result<(), Refusal> {
        let info = &question.attributes.info;
        match (info.group.as_str(), info.resource.as_str(), info.subresource.as_str()) {
            _ if !info.is_resource => self.by_rules(info),
            ("", "secrets", _) => self.read(node, What::Secret, info).await,
            ("", "configmaps", _) => self.read(node, What::ConfigMap, info).await,
            ("", "serviceaccounts", "") if info.verb.as_str() == "get" => {
                self.read(node, What::Account, info).await
            }
            ("", "serviceaccounts", _) => self.token(node, info).await,
            ("", "persistentvolumeclaims", "status") => {
                only(CHANGE, info, "can only get/update/patch this type")?;
                self.related(node, What::Claim, info).await
            }
            ("", "persistentvolumeclaims", _) => self.get(node, What::Claim, info).await,
            ("", "persistentvolumes", _) => self.get(node, What::Volume, info).await,
            ("resource.k8s.io", "resourceclaims", _) => self.get(node, What::ResourceClaim, info).await,
            ("storage.k8s.io", "volumeattachments", _) => self.get(node, What::Attachment, info).await,
            ("resource.k8s.io", "resourceslices", _) => self.slice(node, question).await,
            ("certificates.k8s.io", "podcertificaterequests", _) => self.certificate(node, question).await,
            ("coordination.k8s.io", "leases", _) => lease(node, info),
            ("storage.k8s.io", "csinodes", _) => csi_node(node, info),
            ("", "nodes", part) => own_node(node, part, info),
            ("", "pods", part) => self.pod(node, part, question).await,
            _ => self.by_rules(info),
        }
    }

    fn by_rules(&self, info: &RequestInfo) -> Result<(), Refusal> {
        if self.rules.iter().any(|rule| rule.allows(info)) { Ok(()) } else { Err(Refusal::new()) }
    }

    /// Whether the object has to do with the node.
    async fn related(&self, node: &str, what: What, info: &RequestInfo) -> Result<(), Refusal> {
        if info.name.is_empty() {
            return Err("No Object name found".to_owned());
        }
        let thing = Thing::new(what, &info.namespace, &info.name);
        if self.relations.reaches(node, &thing).await {
            return Ok(());
        }
        Err(format!("no relationship found between node '{node}' and this object"))
    }

    async fn get(&self, node: &str, what: What, info: &RequestInfo) -> Result<(), Refusal> {
        only(&["get"], info, "can only get individual resources of this type")?;
        whole(info, "cannot get subresource")?;
        self.related(node, what, info).await
    }

    async fn read(&self, node: &str, what: What, info: &RequestInfo) -> Result<(), Refusal> {
        only(READ, info, "can only read resources of this type")?;
        whole(info, "cannot read subresource")?;
        if info.namespace.is_empty() {
            return Err("can only read namespaced object of this type".to_owned());
        }
        self.related(node, what, info).await
    }

    async fn token(&self, node: &str, info: &RequestInfo) -> Result<(), Refusal> {
        let detail = "can only create tokens for individual service accounts";
        only(&["create"], info, detail)?;
        if info.name.is_empty() {
            return Err(detail.to_owned());
        }
        if info.subresource != "token" {
            return Err("can only create token subresource of serviceaccount".to_owned());
        }
        self.related(node, What::Account, info).await
    }

    async fn slice(&self, node: &str, question: &Question) -> Result<(), Refusal> {
        let info = &question.attributes.info;
        whole(info, "cannot authorize ResourceSlice subresources")?;
        match info.verb.as_str() {
            // What is created is looked at when it is read.
            "create" => Ok(()),
            "get" | "update" | "patch" | "delete" => self.related(node, What::Slice, info).await,
            "watch" | "list" | "deletecollection" if is_selected(question, node) => Ok(()),
            "watch" | "list" | "deletecollection" => Err(
                "can only list/watch/deletecollection resourceslices with nodeName field selector".to_owned(),
            ),
            _ => Err("only the following verbs are allowed for a ResourceSlice: get, watch, list, create, update, patch, delete, deletecollection".to_owned()),
        }
    }

    async fn certificate(&self, node: &str, question: &Question) -> Result<(), Refusal> {
        let info = &question.attributes.info;
        whole(info, "nodes may not access the status subresource of PodCertificateRequests")?;
        match info.verb.as_str() {
            // What is created is looked at when it is read.
            "create" => Ok(()),
            "get" => self.related(node, What::Certificate, info).await,
            "list" | "watch" if is_selected(question, node) => Ok(()),
            "list" | "watch" => {
                Err("can only list/watch podcertificaterequests with nodeName field selector".to_owned())
            }
            verb => Err(format!("nodes may not {verb} podcertificaterequests")),
        }
    }

    async fn pod(&self, node: &str, part: &str, question: &Question) -> Result<(), Refusal> {
        let info = &question.attributes.info;
        match (part, info.verb.as_str()) {
            ("", "get") => self.related(node, What::Pod, info).await,
            ("", "list" | "watch") if is_selected(question, node) => Ok(()),
            ("", "list" | "watch") if !info.name.is_empty() => self.related(node, What::Pod, info).await,
            ("", "list" | "watch") => {
                Err("can only list/watch pods with spec.nodeName field selector".to_owned())
            }
            // Whose pods they are is looked at when they are read.
            ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create") => Ok(()),
            _ => Err(Refusal::new()),
        }
    }
}

/// Whether a collection is limited to what is on the node.
fn is_selected(question: &Question, node: &str) -> bool {
    question.fields.exact("spec.nodeName") == Some(node)
}

fn only(verbs: &[&str], info: &RequestInfo, detail: &str) -> Result<(), Refusal> {
    if verbs.contains(&info.verb.as_str()) { Ok(()) } else { Err(detail.to_owned()) }
}

fn whole(info: &RequestInfo, detail: &str) -> Result<(), Refusal> {
    if info.subresource.is_empty() { Ok(()) } else { Err(detail.to_owned()) }
}

/// The name of what is created is looked at when it is read.
fn named(node: &str, info: &RequestInfo, detail: &str) -> Result<(), Refusal> {
    if info.verb.as_str() == "create" || info.name == node { Ok(()) } else { Err(detail.to_owned()) }
}

fn lease(node: &str, info: &RequestInfo) -> Result<(), Refusal> {
    only(OWN, info, "can only get, create, update, patch, or delete a node lease")?;
    if info.namespace != LEASES {
        return Err(format!("can only access leases in the {LEASES:?} system namespace"));
    }
    named(node, info, "can only access node lease with the same name as the requesting node")
}

fn csi_node(node: &str, info: &RequestInfo) -> Result<(), Refusal> {
    only(OWN, info, "can only get, create, update, patch, or delete a CSINode")?;
    whole(info, "cannot authorize CSINode subresources")?;
    named(node, info, "can only access CSINode with the same name as the requesting node")
}

/// Which node is written is looked at when it is read.
fn own_node(node: &str, part: &str, info: &RequestInfo) -> Result<(), Refusal> {
    match (part, info.verb.as_str(), info.name.as_str()) {
        ("", "create" | "update" | "patch", _) | ("status", "update" | "patch", _) => Ok(()),
        ("", "get" | "list" | "watch", name) if name == node => Ok(()),
        ("", "get" | "list" | "watch", "") => {
            Err(format!("node '{node}' cannot read all nodes, only its own Node object"))
        }
        ("", "get" | "list" | "watch", other) => {
            Err(format!("node '{node}' cannot read '{other}', only its own Node object"))
        }
        _ => Err(Refusal::new()),
    }
}

fn deletes_another(node: &str, info: &RequestInfo) -> bool {
    (info.group.as_str(), info.resource.as_str(), info.verb.as_str()) == ("", "nodes", "delete")
        && info.name != node
}

#[async_trait]
impl Authorizer for NodeAuthorizer {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        self.judge(&Question::new(attributes.clone())).await.into()
    }

    async fn judge(&self, question: &Question) -> Verdict {
        let user = &question.attributes.user;
        let decided = match node_of(user) {
            None => Err(Refusal::new()),
            Some("") => Err(format!("unknown node for user {:?}", user.name)),
            // A role may let nodes delete Nodes so that each can leave. Admission would only refuse those that exist.
            Some(node) if deletes_another(node, &question.attributes.info) => {
                return Verdict::Deny(format!("node '{node}' cannot delete another node").into());
            }
            Some(node) => self.decide(node, question).await,
        };
        decided.map_or_else(|why| Verdict::NoOpinion(why.into()), |()| Verdict::Allow(Arc::default()))
    }

    async fn rules(&self, user: &User, _namespace: &str) -> RuleList {
        match node_of(user) {
            None => RuleList::default(),
            Some(_) => RuleList {
                is_incomplete: true,
                error: "node authorizer does not support user rule resolution".to_owned(),
                ..RuleList::default()
            },
        }
    }
}
