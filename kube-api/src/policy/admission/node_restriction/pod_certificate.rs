//! `NodeRestriction` rules for PodCertificateRequests: a node may request only certificates that its own pods
//! mount. Signers rely on the identities in the request.

use std::sync::Arc;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, meta, text};
use serde_json::Value;

use super::{KubeletWriteRequest, Operation};
use crate::policy::auth::{Authorizer, Request};

/// The RBAC verb that lets a node request a certificate from a signer that the pod's volumes do not name. The
/// authorization check uses the signer as the resource and the ServiceAccount as the name.
const REQUEST_SIGNER_VERB: &str = "request-serviceaccounts-podcertificate-signer";

impl KubeletWriteRequest<'_> {
    pub(super) async fn admit_pod_certificate_request(&self, authorizer: &dyn Authorizer) -> Result<()> {
        let (Operation::Create, Some(request)) = (self.review.operation, self.object) else {
            return self.forbid("nodes may only create PodCertificateRequests");
        };
        let spec = &request["spec"];
        let namespace = self.review.namespace;

        if text(spec, "/nodeName") != self.node {
            return self.forbid(format!("spec.nodeName is not the requesting node {:?}", self.node));
        }
        self.get_referenced(spec, "node", "nodes", "").await?;

        // A node creates its mirror pods itself, so they prove nothing about an identity.
        let pod = self.get_referenced(spec, "pod", "pods", namespace).await?;
        let is_mirror = pod["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some();
        if text(&pod, "/spec/nodeName") != self.node || is_mirror {
            return self.forbid(format!("the pod is a mirror pod, or not running on node {:?}", self.node));
        }

        let account = text(spec, "/serviceAccountName");
        if text(&pod, "/spec/serviceAccountName") != account {
            return self.forbid("spec.serviceAccountName differs from that of the running pod");
        }
        self.get_referenced(spec, "serviceAccount", "serviceaccounts", namespace).await?;

        let signer = text(spec, "/signerName");
        let resource = ["certificates.k8s.io", &signer.replace('/', ":"), ""];
        let attributes =
            Request::of_resource(self.review.user, REQUEST_SIGNER_VERB, resource, namespace, account);
        if mounts_signer(&pod, signer) || authorizer.authorize(&attributes).await.is_allowed() {
            return Ok(());
        }
        self.forbid(format!("the pod does not mount a podCertificate projected volume for signer {signer:?}"))
    }

    /// Looks up an object that the request references by name and UID. A mismatch is a retryable error,
    /// because the cache may be stale.
    async fn get_referenced(
        &self,
        spec: &Value,
        field_prefix: &str,
        plural: &str,
        namespace: &str,
    ) -> Result<Arc<Value>> {
        let name = text(spec, &format!("/{field_prefix}Name"));
        let uid = text(spec, &format!("/{field_prefix}UID"));

        match self.lookup.get("", plural, namespace, name).await? {
            Some(object) if meta(&object, "uid") == uid => Ok(object),
            _ => Err(Error::internal(format!(
                "the PodCertificateRequest names {field_prefix} {name:?} with UID {uid:?}, which was not found"
            ))),
        }
    }
}

fn mounts_signer(pod: &Value, signer: &str) -> bool {
    let mut sources = list(pod, "/spec/volumes").iter().flat_map(|volume| list(volume, "/projected/sources"));
    sources.any(|source| source["podCertificate"]["signerName"] == signer)
}
