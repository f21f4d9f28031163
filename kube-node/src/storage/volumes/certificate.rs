//! Keys and certificates for `podCertificate` projections. They are issued through PodCertificateRequests and
//! renewed at the signer's `beginRefreshAt`.
//!
//! Private keys exist only in memory and in the volume, so a restarted kubelet requests new certificates.

mod key;
mod rsa;

use std::{collections::HashMap, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node, Pod, PodCertificateProjection, ServiceAccount};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, PostParams};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::{Value, json};

use self::key::GeneratedKey;
use super::trust_bundle::{certificates, pem};
use crate::{
    Clock, Error, Result,
    host::blocking::blocking,
    pod::{spec::pod_ref, uid::PodUid},
};

/// The delays between polls of a new request, in milliseconds. A slower signer does not block other volumes.
const INITIAL_POLL_DELAYS_MS: [u64; 4] = [50, 150, 300, 500];
/// The poll interval for a pending renewal.
const RENEWAL_POLL_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// The delay before a denied or failed request is retried.
const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(10);

/// Identifies a `podCertificate` projection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct PodCertificateKey {
    pub(super) pod_uid: PodUid,
    pub(super) volume: String,
    /// The index in the volume's sources.
    pub(super) index: usize,
}

/// A private key and its certificate chain, both in PEM.
#[derive(Clone)]
pub(super) struct PodCertificateCredential {
    pub(super) key: String,
    pub(super) chain: String,
    /// When the certificate should be renewed.
    pub(super) renew_at: Timestamp,
}

impl std::fmt::Debug for PodCertificateCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PodCertificateCredential").field("renew_at", &self.renew_at).finish_non_exhaustive()
    }
}

#[derive(Clone, Default)]
struct PodCertificateState {
    issued: Option<PodCertificateCredential>,
    /// The key of a request that could not be created. The retry reuses it, because an RSA key takes about a
    /// second of CPU.
    unused_key: Option<GeneratedKey>,
    /// The name and private key of the pending PodCertificateRequest.
    pending: Option<(String, String)>,
    /// Why the last request was denied or failed, and when to retry.
    denial: Option<(String, Timestamp)>,
}

/// Caches pod certificates, and requests a new one only when the cached one is due for renewal.
pub(super) struct PodCertificateManager {
    client: Client,
    clock: Clock,
    states: Mutex<HashMap<PodCertificateKey, PodCertificateState>>,
}

impl PodCertificateManager {
    pub(super) fn new(client: Client, clock: Clock) -> Self {
        Self { client, clock, states: Mutex::default() }
    }

    /// Returns the credential for a projection. While a renewal is pending or failing, returns the old one.
    pub(super) async fn credential(
        &self,
        pod: &Pod,
        key: PodCertificateKey,
        source: &PodCertificateProjection,
    ) -> Result<PodCertificateCredential> {
        let (mut state, now) = (self.states.lock().get(&key).cloned().unwrap_or_default(), self.clock.now());
        if let Some(fresh) = state.issued.clone().filter(|issued| issued.renew_at > now) {
            return Ok(fresh);
        }
        let outcome = self.advance(pod, source, &mut state).await;
        self.states.lock().insert(key, state.clone());
        let Some(issued) = state.issued else {
            return outcome.and(Err(Error::Failed("credential bundle is not issued yet".to_owned())));
        };
        if let Err(error) = outcome {
            tracing::warn!(pod = %pod_ref(pod), %error, "failed to renew a pod certificate");
        }
        let next = state.denial.map_or(self.clock.now() + RENEWAL_POLL_INTERVAL, |(_, until)| until);
        Ok(PodCertificateCredential { renew_at: issued.renew_at.max(next), ..issued })
    }

    /// Creates a PodCertificateRequest unless one is pending, and polls it until it has a result or the
    /// initial poll delays are used up.
    async fn advance(
        &self,
        pod: &Pod,
        source: &PodCertificateProjection,
        state: &mut PodCertificateState,
    ) -> Result<()> {
        state.denial.take_if(|(_, until)| *until <= self.clock.now());
        let mut delays = &[0][..];
        if state.pending.is_none() && state.denial.is_none() {
            let key = state.key_for_request(&source.key_type).await?;
            let name = self.create_request(pod, source, key.stub).await?;
            state.pending = Some((name, pem("PRIVATE KEY", &key.pkcs8)));
            state.unused_key = None;
            delays = &INITIAL_POLL_DELAYS_MS[..];
        }
        for delay in delays {
            let Some((name, _)) = &state.pending else { break };
            tokio::time::sleep(Duration::from_millis(*delay)).await;
            match self.requests_api(pod).get_opt(name).await? {
                Some(request) => state.apply_status(&request.data["status"], self.clock.now()),
                // The pending PodCertificateRequest was garbage collected.
                None => state.pending = None,
            }
        }
        state.denial.clone().map_or(Ok(()), |(description, _)| Err(Error::Failed(description)))
    }

    fn requests_api(&self, pod: &Pod) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("certificates.k8s.io", "v1", "PodCertificateRequest");
        Api::namespaced_with(self.client.clone(), &pod_ref(pod).namespace, &ApiResource::from_gvk(&kind))
    }

    /// Creates a PodCertificateRequest, and returns its name.
    async fn create_request(
        &self,
        pod: &Pod,
        source: &PodCertificateProjection,
        stub: Vec<u8>,
    ) -> Result<String> {
        let reference = pod_ref(pod);
        let spec = pod.spec.as_ref();
        let node = spec.and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
        let account = spec.and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default");
        let node_uid = Api::<Node>::all(self.client.clone()).get_metadata(node).await?.uid();
        let accounts = Api::<ServiceAccount>::namespaced(self.client.clone(), &reference.namespace);
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": reference.name, "uid": reference.uid});
        let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest",
            "metadata": {"generateName": "req-", "ownerReferences": [owner]},
            "spec": {"signerName": source.signer_name, "podName": reference.name, "podUID": reference.uid,
                "serviceAccountName": account, "serviceAccountUID": accounts.get_metadata(account).await?.uid(),
                "nodeName": node, "nodeUID": node_uid, "maxExpirationSeconds": source.max_expiration_seconds,
                "stubPKCS10Request": ByteString(stub), "unverifiedUserAnnotations": source.user_annotations}});
        let request = serde_json::from_value(request).map_err(kube::Error::SerdeError)?;
        Ok(self.requests_api(pod).create(&PostParams::default(), &request).await?.name_any())
    }

    /// Drops the cached credentials of a pod.
    pub(super) fn forget(&self, uid: &str) {
        self.states.lock().retain(|key, _| key.pod_uid.as_str() != uid);
    }
}

impl PodCertificateState {
    /// Returns the unused key, which is generated if there is none.
    async fn key_for_request(&mut self, key_type: &str) -> Result<GeneratedKey> {
        let key_type = key_type.to_owned();
        let key = match self.unused_key.take() {
            Some(key) => key,
            None => blocking(move || key::generate(&key_type)).await?,
        };
        Ok(self.unused_key.insert(key).clone())
    }

    /// Updates a `podCertificate` projection's state from the status of its pending PodCertificateRequest.
    fn apply_status(&mut self, status: &Value, now: Timestamp) {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let is_terminal = |c: &&Value| matches!(c["type"].as_str(), Some("Issued" | "Denied" | "Failed"));
        let Some(condition) = conditions.find(is_terminal) else { return };
        let Some((name, key)) = self.pending.take() else { return };
        if condition["type"] == "Issued" {
            let chain = certificates(status["certificateChain"].as_str().unwrap_or_default()).collect();
            let renew = status["beginRefreshAt"].as_str().and_then(|at| at.parse().ok());
            self.issued =
                Some(PodCertificateCredential { key, chain, renew_at: renew.unwrap_or(now + RETRY_DELAY) });
            return;
        }
        let [condition, reason, message] =
            ["type", "reason", "message"].map(|f| condition[f].as_str().unwrap_or_default());
        let description =
            format!("PodCertificateRequest {name} is {condition}: reason={reason:?} message={message:?}");
        self.denial = Some((description, now + RETRY_DELAY));
    }
}
