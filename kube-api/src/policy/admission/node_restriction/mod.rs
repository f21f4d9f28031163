//! NodeRestriction: the agent of a node writes what belongs to its node. The node authorizer sees only addresses; this sees what is
//! written.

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
use crate::policy::auth::{Authorizer, node_of};

/// Concerns the agents of nodes only.
#[derive(Debug)]
pub(crate) struct NodeRestriction {
    pub(crate) authorizer: Arc<dyn Authorizer>,
}

/// A write by the agent of a node.
struct Write<'w> {
    node: &'w str,
    review: &'w Review<'w>,
    /// Absent for a deletion.
    object: Option<&'w Value>,
    old: Option<&'w Value>,
    lookup: &'w dyn Lookup,
}

#[async_trait]
impl Admission for NodeRestriction {
    fn handles(&self, review: &Review<'_>) -> bool {
        node_of(review.user).is_some()
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.look(review, Some(object), old, lookup).await
    }

    /// Only a deletion is not looked at before others have changed what is written.
    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        if object.is_none() { self.look(review, None, old, lookup).await } else { Ok(()) }
    }
}

impl NodeRestriction {
    async fn look(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let node = node_of(review.user).unwrap_or_default();
        let write = Write { node, review, object, old, lookup };
        if node.is_empty() {
            return write.refuse(format!("could not determine node from user {:?}", review.user.name));
        }
        match (review.kind.group.as_ref(), review.kind.plural.as_ref(), review.subresource) {
            ("", "pods", "") => write.pod().await,
            ("", "pods", "status") => write.pod_status(),
            ("", "pods", "eviction") => write.eviction().await,
            ("", "pods", part) => write.refuse(format!(
                "unexpected pod subresource {part:?}, only 'status' and 'eviction' are allowed"
            )),
            ("", "nodes", _) => write.own_node(),
            ("", "persistentvolumeclaims", "status") => write.claim_status(),
            ("", "persistentvolumeclaims", _) => write.refuse("may only update PVC status"),
            ("", "serviceaccounts", "token") => write.token(&*self.authorizer).await,
            ("coordination.k8s.io", "leases", _) => write.lease(),
            ("storage.k8s.io", "csinodes", _) => write.named("CSINode"),
            ("resource.k8s.io", "resourceslices", _) => write.slice(),
            ("certificates.k8s.io", "certificatesigningrequests", "") => write.certificate(),
            ("certificates.k8s.io", "podcertificaterequests", _) => {
                write.pod_certificate(&*self.authorizer).await
            }
            _ => Ok(()),
        }
    }
}

impl Write<'_> {
    fn refuse<T>(&self, detail: impl std::fmt::Display) -> Result<T> {
        Err(Error::forbidden(self.review.target(), detail))
    }

    fn lease(&self) -> Result<()> {
        if self.review.namespace != "kube-node-lease" {
            return self.refuse("can only access leases in the \"kube-node-lease\" system namespace");
        }
        self.named("node lease")
    }

    /// Refuses an object that is not called as the node.
    fn named(&self, what: &str) -> Result<()> {
        let name = self.object.map_or(self.review.name, |object| meta(object, "name"));
        if name == self.node {
            return Ok(());
        }
        self.refuse(format!("can only access {what} with the same name as the requesting node"))
    }

    fn slice(&self) -> Result<()> {
        let (verb, slice) = match self.review.operation {
            Operation::Create => ("create", self.object),
            Operation::Delete => ("delete", self.old),
            // Whether an existing one is the node's is known without a look at it.
            Operation::Update => return Ok(()),
        };
        if slice.is_some_and(|slice| text(slice, "/spec/nodeName") == self.node) {
            return Ok(());
        }
        self.refuse(format!("can only {verb} ResourceSlice with the same NodeName as the requesting node"))
    }

    /// Of a claim, a node may write how large it is and what happens to it.
    fn claim_status(&self) -> Result<()> {
        const FREE: [&str; 4] = ["capacity", "conditions", "allocatedResourceStatuses", "allocatedResources"];
        let rest = |claim: &Value| {
            let mut claim = claim.clone();
            field_mut(&mut claim, "status").retain(|key, _| !FREE.contains(&key.as_str()));
            field_mut(&mut claim, "metadata")
                .retain(|key, _| key != "resourceVersion" && key != "managedFields");
            claim
        };
        if self.object.map(rest) == self.old.map(rest) {
            return Ok(());
        }
        let detail = "is not allowed to update fields other than status.quantity and status.conditions";
        self.refuse(format!("node {:?} {detail}", self.node))
    }

    /// A certificate for a node is for this one.
    fn certificate(&self) -> Result<()> {
        const SIGNERS: [&str; 2] =
            ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];
        let Some(request) = self.object.filter(|_| self.review.operation == Operation::Create) else {
            return Ok(());
        };
        if !SIGNERS.contains(&text(request, "/spec/signerName")) {
            return Ok(());
        }
        let expected = format!("system:node:{}", self.node);
        match common_name(text(request, "/spec/request")) {
            Some(name) if name == expected => Ok(()),
            Some(_) => self.refuse(format!("can only create a node CSR with CN={expected}")),
            None => self.refuse("unable to parse csr: PEM block type must be CERTIFICATE REQUEST"),
        }
    }
}

/// The only common name in a request for a certificate.
fn common_name(request: &str) -> Option<String> {
    let bytes = STANDARD.decode(request).ok()?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(&bytes).ok()?;
    let (_, request) = X509CertificationRequest::from_der(&pem.contents).ok()?;
    let mut names = request.certification_request_info.subject.iter_common_name();
    let name = names.next()?.as_str().ok()?.to_owned();
    names.next().is_none().then_some(name)
}
