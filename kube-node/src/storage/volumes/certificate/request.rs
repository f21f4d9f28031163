//! The parts of a `certificates.k8s.io/v1` PodCertificateRequest that the kubelet writes and reads.
//!
//! k8s-openapi has this type only for Kubernetes 1.37, and the application chooses that crate's version.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use serde::{Deserialize, Serialize};

/// The `spec` of a request.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RequestSpec<'a> {
    pub(super) signer_name: &'a str,
    pub(super) pod_name: &'a str,
    #[serde(rename = "podUID")]
    pub(super) pod_uid: &'a str,
    pub(super) service_account_name: &'a str,
    #[serde(rename = "serviceAccountUID")]
    pub(super) service_account_uid: Option<String>,
    pub(super) node_name: &'a str,
    #[serde(rename = "nodeUID")]
    pub(super) node_uid: Option<String>,
    pub(super) max_expiration_seconds: Option<i32>,
    #[serde(rename = "stubPKCS10Request")]
    pub(super) stub_pkcs10_request: ByteString,
    pub(super) unverified_user_annotations: Option<&'a BTreeMap<String, String>>,
}

/// The `status` of a request, which its signer writes.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RequestStatus {
    conditions: Option<Vec<Condition>>,
    /// The issued certificates, in PEM.
    pub(super) certificate_chain: Option<String>,
    pub(super) begin_refresh_at: Option<Timestamp>,
}

#[derive(Deserialize)]
pub(super) struct Condition {
    #[serde(rename = "type")]
    pub(super) type_: ConditionType,
    pub(super) reason: Option<String>,
    pub(super) message: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum ConditionType {
    Issued,
    Denied,
    Failed,
    #[serde(other)]
    Unknown,
}

impl RequestSpec<'_> {
    /// Builds a request that has this spec and is owned by its pod.
    pub(super) fn into_object(self) -> serde_json::Result<DynamicObject> {
        #[derive(Serialize)]
        struct Body<'a> {
            spec: RequestSpec<'a>,
        }

        let owner = OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            name: self.pod_name.to_owned(),
            uid: self.pod_uid.to_owned(),
            ..OwnerReference::default()
        };
        let metadata = ObjectMeta {
            generate_name: Some("req-".to_owned()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        };

        let resource = api_resource();
        let types = kube::core::TypeMeta { api_version: resource.api_version, kind: resource.kind };
        let data = serde_json::to_value(Body { spec: self })?;
        Ok(DynamicObject { types: Some(types), metadata, data })
    }
}

impl RequestStatus {
    /// Reads the status of a request, which is empty until the signer writes it.
    pub(super) fn from_object(request: DynamicObject) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Body {
            status: Option<RequestStatus>,
        }

        let body: Body = serde_json::from_value(request.data)?;
        Ok(body.status.unwrap_or_default())
    }

    /// Returns the condition with which the signer has answered the request.
    pub(super) fn terminal_condition(&self) -> Option<&Condition> {
        self.conditions.iter().flatten().find(|condition| condition.type_ != ConditionType::Unknown)
    }
}

pub(super) fn api_resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("certificates.k8s.io", "v1", "PodCertificateRequest"))
}
