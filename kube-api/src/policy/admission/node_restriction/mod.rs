//! The `NodeRestriction` admission plugin: a kubelet may write only objects that belong to its node. The node
//! authorizer sees only the request path, while this plugin sees the object.

mod node;
mod pod;
mod pod_certificate;
mod token;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{field_mut, meta, text};
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use super::{Admission, Operation, Review};
use crate::policy::auth::{Authorizer, node_identity};

/// The `NodeRestriction` plugin, which applies only to requests from kubelets.
#[derive(Debug)]
pub(crate) struct NodeRestriction {
    pub(crate) authorizer: Arc<dyn Authorizer>,
}

/// A write request from a kubelet.
struct KubeletWriteRequest<'w> {
    node: &'w str,
    review: &'w Review<'w>,
    /// The new object, or `None` for a delete.
    object: Option<&'w Value>,
    old: Option<&'w Value>,
    lookup: &'w dyn Lookup,
}

#[async_trait]
impl Admission for NodeRestriction {
    fn handles(&self, review: &Review<'_>) -> bool {
        node_identity(review.user).is_some()
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.check(review, Some(object), old, lookup).await
    }

    /// Checks deletes, which skip `admit`. All other writes are checked in `admit`, before later plugins
    /// mutate the object.
    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        if object.is_none() { self.check(review, None, old, lookup).await } else { Ok(()) }
    }
}

impl NodeRestriction {
    async fn check(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let node = node_identity(review.user).unwrap_or_default();
        let request = KubeletWriteRequest { node, review, object, old, lookup };
        if node.is_empty() {
            return request.forbid(format!("could not determine node from user {:?}", review.user.name));
        }
        match (review.kind.group.as_ref(), review.kind.plural.as_ref(), review.subresource) {
            ("", "pods", "") => request.admit_pod().await,
            ("", "pods", "status") => request.admit_pod_status(),
            ("", "pods", "eviction") => request.admit_eviction().await,
            ("", "pods", subresource) => request.forbid(format!(
                "unexpected pod subresource {subresource:?}, only 'status' and 'eviction' are allowed"
            )),
            ("", "nodes", _) => request.admit_node(),
            ("", "persistentvolumeclaims", "status") => request.admit_pvc_status(),
            ("", "persistentvolumeclaims", _) => request.forbid("may only update PVC status"),
            ("", "serviceaccounts", "token") => request.admit_token_request(&*self.authorizer).await,
            ("coordination.k8s.io", "leases", _) => request.admit_lease(),
            ("storage.k8s.io", "csinodes", _) => request.require_node_name("CSINode"),
            ("resource.k8s.io", "resourceslices", _) => request.admit_resource_slice(),
            ("certificates.k8s.io", "certificatesigningrequests", "") => request.admit_csr(),
            ("certificates.k8s.io", "podcertificaterequests", _) => {
                request.admit_pod_certificate_request(&*self.authorizer).await
            }
            _ => Ok(()),
        }
    }
}

impl KubeletWriteRequest<'_> {
    fn forbid<T>(&self, detail: impl std::fmt::Display) -> Result<T> {
        Err(Error::forbidden(self.review.target(), detail))
    }

    fn admit_lease(&self) -> Result<()> {
        if self.review.namespace != "kube-node-lease" {
            return self.forbid("can only access leases in the \"kube-node-lease\" system namespace");
        }
        self.require_node_name("node lease")
    }

    /// Rejects an object whose name differs from the node's name.
    fn require_node_name(&self, what: &str) -> Result<()> {
        let name = self.object.map_or(self.review.name, |object| meta(object, "name"));
        if name == self.node {
            return Ok(());
        }
        self.forbid(format!("can only access {what} with the same name as the requesting node"))
    }

    fn admit_resource_slice(&self) -> Result<()> {
        let (verb, slice) = match self.review.operation {
            Operation::Create => ("create", self.object),
            Operation::Delete => ("delete", self.old),
            // The node authorizer has already checked that an existing ResourceSlice belongs to the node.
            Operation::Update => return Ok(()),
        };
        if slice.is_some_and(|slice| text(slice, "/spec/nodeName") == self.node) {
            return Ok(());
        }
        self.forbid(format!("can only {verb} ResourceSlice with the same NodeName as the requesting node"))
    }

    /// Allows a node to update only the capacity, conditions and allocated resources in a PVC's status.
    fn admit_pvc_status(&self) -> Result<()> {
        if self.object.map(immutable_pvc_fields) == self.old.map(immutable_pvc_fields) {
            return Ok(());
        }
        let detail = "is not allowed to update fields other than status.quantity and status.conditions";
        self.forbid(format!("node {:?} {detail}", self.node))
    }

    /// Requires a kubelet CSR to have the requesting node's common name.
    fn admit_csr(&self) -> Result<()> {
        const SIGNERS: [&str; 2] =
            ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];
        let (Operation::Create, Some(request)) = (self.review.operation, self.object) else { return Ok(()) };
        if !SIGNERS.contains(&text(request, "/spec/signerName")) {
            return Ok(());
        }

        let expected = format!("system:node:{}", self.node);
        match common_name(text(request, "/spec/request")) {
            Some(name) if name == expected => Ok(()),
            Some(_) => self.forbid(format!("can only create a node CSR with CN={expected}")),
            None => self.forbid("unable to parse csr: PEM block type must be CERTIFICATE REQUEST"),
        }
    }
}

/// Returns a PVC without the fields that may change when a node updates its status.
fn immutable_pvc_fields(claim: &Value) -> Value {
    const MUTABLE_STATUS_FIELDS: [&str; 4] =
        ["capacity", "conditions", "allocatedResourceStatuses", "allocatedResources"];

    let mut claim = claim.clone();
    field_mut(&mut claim, "status").retain(|key, _| !MUTABLE_STATUS_FIELDS.contains(&key.as_str()));
    field_mut(&mut claim, "metadata").retain(|key, _| key != "resourceVersion" && key != "managedFields");
    claim
}

/// Returns a CSR's common name, if it is well-formed and has exactly one. The caller rejects any other CSR with
/// one fixed message, so the parse errors are not needed.
fn common_name(request: &str) -> Option<String> {
    let bytes = STANDARD.decode(request).ok()?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(&bytes).ok()?;
    let (_, request) = X509CertificationRequest::from_der(&pem.contents).ok()?;

    let mut names = request.certification_request_info.subject.iter_common_name();
    let name = names.next()?.as_str().ok()?;
    if names.next().is_some() {
        return None;
    }
    Some(name.to_owned())
}
