//! `NodeRestriction` rules for TokenRequests: a token must be bound to one of the node's pods, and have an
//! audience that the pod references.

use std::sync::Arc;

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{list, meta, text};
use serde_json::Value;

use super::KubeletWriteRequest;
use crate::policy::auth::{Authorizer, Request};

/// The RBAC verb that lets a node request an audience that the pod does not reference. The authorization check
/// uses the audience as the resource and the ServiceAccount as the name.
const REQUEST_AUDIENCE_VERB: &str = "request-serviceaccounts-token-audience";

impl KubeletWriteRequest<'_> {
    pub(super) async fn admit_token_request(&self, authorizer: &dyn Authorizer) -> Result<()> {
        let Some(request) = self.object else { return Ok(()) };
        let pod = self.bound_pod(&request["spec"]["boundObjectRef"]).await?;

        let audience = match list(request, "/spec/audiences") {
            [] => "",
            [audience] => audience.as_str().unwrap_or_default(),
            _ => return self.forbid("node may only request 0 or 1 audiences"),
        };
        if self.pod_references_audience(&pod, audience).await?
            || self.is_authorized_for_audience(authorizer, audience).await
        {
            return Ok(());
        }

        let user = &self.review.user.name;
        self.forbid(format!(
            "audience {audience:?} not found in pod spec volume, {user} is not authorized to request tokens for this audience"
        ))
    }

    /// Returns the pod that a token is bound to, which must be scheduled on the requesting node.
    async fn bound_pod(&self, reference: &Value) -> Result<Arc<Value>> {
        let name = text(reference, "/name");
        let uid = text(reference, "/uid");
        if text(reference, "/apiVersion") != "v1" || text(reference, "/kind") != "Pod" || name.is_empty() {
            return self.forbid("node requested token not bound to a pod");
        }
        if uid.is_empty() {
            return self.forbid("node requested token with a pod binding without a uid");
        }

        let Some(pod) = self.lookup.get_once("", "pods", self.review.namespace, name).await? else {
            return Err(Error::NotFound(Target::new("", "pods", name)));
        };
        if meta(&pod, "uid") != uid {
            return self.forbid(format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
            ));
        }
        if text(&pod, "/spec/nodeName") != self.node {
            return self.forbid("node requested token bound to a pod scheduled on a different node");
        }
        Ok(pod)
    }

    async fn is_authorized_for_audience(&self, authorizer: &dyn Authorizer, audience: &str) -> bool {
        let resource = ["", audience, ""];
        let review = self.review;
        let attributes =
            Request::of_resource(review.user, REQUEST_AUDIENCE_VERB, resource, review.namespace, review.name);
        authorizer.authorize(&attributes).await.is_allowed()
    }

    /// Whether a projected volume of the pod, or a volume's CSI driver, requests tokens for this audience.
    async fn pod_references_audience(&self, pod: &Value, audience: &str) -> Result<bool> {
        for volume in list(pod, "/spec/volumes") {
            if projects_audience(volume, audience) {
                return Ok(true);
            }

            if let Some(name) = self.csi_driver_name(pod, volume).await?
                && let Some(driver) = self.lookup.get("storage.k8s.io", "csidrivers", "", &name).await?
                && driver_requests_audience(&driver, audience)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the name of a volume's CSI driver, if it has one.
    async fn csi_driver_name(&self, pod: &Value, volume: &Value) -> Result<Option<String>> {
        // An inline volume names its driver itself. For a claim, the bound PersistentVolume does.
        let Some(claim_name) = claim_name(pod, volume) else { return Ok(csi_source_driver(volume)) };

        let claim = self.lookup.get("", "persistentvolumeclaims", self.review.namespace, &claim_name).await?;
        let Some(claim) = claim else { return Ok(None) };
        let volume = self.lookup.get("", "persistentvolumes", "", text(&claim, "/spec/volumeName")).await?;
        Ok(volume.and_then(|volume| csi_source_driver(&volume["spec"])))
    }
}

/// Returns the name of the PersistentVolumeClaim behind a pod's volume, if it has one.
fn claim_name(pod: &Value, volume: &Value) -> Option<String> {
    let name = text(volume, "/persistentVolumeClaim/claimName");
    if !name.is_empty() {
        return Some(name.to_owned());
    }

    // The claim of a generic ephemeral volume is named after the pod and the volume.
    if volume["ephemeral"].is_object() {
        return Some(format!("{}-{}", meta(pod, "name"), text(volume, "/name")));
    }
    None
}

/// Returns the driver of the `csi` source in a pod's volume or a PersistentVolume's spec.
fn csi_source_driver(parent: &Value) -> Option<String> {
    match text(parent, "/csi/driver") {
        "" => None,
        name => Some(name.to_owned()),
    }
}

/// Whether a CSIDriver requests service account tokens with this audience.
fn driver_requests_audience(driver: &Value, audience: &str) -> bool {
    list(driver, "/spec/tokenRequests").iter().any(|token| text(token, "/audience") == audience)
}

/// Whether a volume projects a service account token with this audience.
fn projects_audience(volume: &Value, audience: &str) -> bool {
    list(volume, "/projected/sources")
        .iter()
        .filter_map(|source| source.get("serviceAccountToken"))
        .any(|token| text(token, "/audience") == audience)
}
