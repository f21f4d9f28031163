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
const INITIAL_POLL_DELAYS_MS: &[u64] = &[50, 150, 300, 500];
/// A request from an earlier sync is polled once, without a delay.
const LATER_POLL_DELAYS_MS: &[u64] = &[0];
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
    pending: Option<PendingRequest>,
    denial: Option<Denial>,
}

/// A PodCertificateRequest that its signer has not answered yet.
#[derive(Clone)]
struct PendingRequest {
    name: String,
    /// The private key, in PEM.
    key: String,
}

/// The outcome of a request that was denied or has failed.
#[derive(Clone)]
struct Denial {
    description: String,
    retry_at: Timestamp,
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
        let mut state = self.states.lock().get(&key).cloned().unwrap_or_default();
        if let Some(issued) = &state.issued
            && issued.renew_at > self.clock.now()
        {
            return Ok(issued.clone());
        }

        // Store the state even after an error, so that the next sync finds the key or the pending request.
        let outcome = self.advance(pod, source, &mut state).await;
        self.states.lock().insert(key, state.clone());

        let Some(issued) = state.issued else {
            outcome?;
            return Err(Error::Failed("credential bundle is not issued yet".to_owned()));
        };
        if let Err(error) = outcome {
            tracing::warn!(pod = %pod_ref(pod), %error, "failed to renew a pod certificate, keeping the old one");
        }

        let next_attempt = match state.denial {
            Some(denial) => denial.retry_at,
            None => self.clock.now() + RENEWAL_POLL_INTERVAL,
        };
        Ok(PodCertificateCredential { renew_at: issued.renew_at.max(next_attempt), ..issued })
    }

    /// Creates a PodCertificateRequest unless one is pending, and polls it until it has a result or the
    /// initial poll delays are used up.
    async fn advance(
        &self,
        pod: &Pod,
        source: &PodCertificateProjection,
        state: &mut PodCertificateState,
    ) -> Result<()> {
        state.denial.take_if(|denial| denial.retry_at <= self.clock.now());

        let mut delays = LATER_POLL_DELAYS_MS;
        if state.pending.is_none() && state.denial.is_none() {
            let key = state.key_for_request(&source.key_type).await?;
            let name = self.create_request(pod, source, key.stub).await?;
            state.pending = Some(PendingRequest { name, key: pem("PRIVATE KEY", &key.pkcs8) });
            state.unused_key = None;
            delays = INITIAL_POLL_DELAYS_MS;
        }

        for delay in delays {
            let Some(pending) = &state.pending else { break };
            tokio::time::sleep(Duration::from_millis(*delay)).await;
            match self.requests_api(pod).get_opt(&pending.name).await? {
                Some(request) => state.apply_status(&request.data["status"], self.clock.now()),
                // The pending PodCertificateRequest was garbage collected.
                None => state.pending = None,
            }
        }

        match &state.denial {
            Some(denial) => Err(Error::Failed(denial.description.clone())),
            None => Ok(()),
        }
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
        let account_uid = accounts.get_metadata(account).await?.uid();

        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": reference.name, "uid": reference.uid});
        let request = json!({
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "PodCertificateRequest",
            "metadata": {"generateName": "req-", "ownerReferences": [owner]},
            "spec": {
                "signerName": source.signer_name,
                "podName": reference.name,
                "podUID": reference.uid,
                "serviceAccountName": account,
                "serviceAccountUID": account_uid,
                "nodeName": node,
                "nodeUID": node_uid,
                "maxExpirationSeconds": source.max_expiration_seconds,
                "stubPKCS10Request": ByteString(stub),
                "unverifiedUserAnnotations": source.user_annotations,
            },
        });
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
        if let Some(key) = &self.unused_key {
            return Ok(key.clone());
        }

        let key_type = key_type.to_owned();
        let key = blocking(move || key::generate(&key_type)).await?;
        self.unused_key = Some(key.clone());
        Ok(key)
    }

    /// Updates a `podCertificate` projection's state from the status of its pending PodCertificateRequest.
    fn apply_status(&mut self, status: &Value, now: Timestamp) {
        let Some(condition) = terminal_condition(status) else { return };
        let Some(PendingRequest { name, key }) = self.pending.take() else { return };

        let outcome = condition["type"].as_str().unwrap_or_default();
        if outcome == "Issued" {
            let chain = certificates(status["certificateChain"].as_str().unwrap_or_default()).collect();
            let refresh_at = status["beginRefreshAt"].as_str().and_then(|time| time.parse().ok());
            let renew_at = refresh_at.unwrap_or(now + RETRY_DELAY);
            self.issued = Some(PodCertificateCredential { key, chain, renew_at });
            return;
        }

        let reason = condition["reason"].as_str().unwrap_or_default();
        let message = condition["message"].as_str().unwrap_or_default();
        let description =
            format!("PodCertificateRequest {name} is {outcome}: reason={reason:?} message={message:?}");
        self.denial = Some(Denial { description, retry_at: now + RETRY_DELAY });
    }
}

/// Returns the condition with which the signer has answered a request.
fn terminal_condition(status: &Value) -> Option<&Value> {
    let conditions = status["conditions"].as_array()?;
    conditions
        .iter()
        .find(|condition| matches!(condition["type"].as_str(), Some("Issued" | "Denied" | "Failed")))
}
