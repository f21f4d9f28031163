//! Keys and certificates for `podCertificate` projections. They are issued through PodCertificateRequests and
//! renewed at the signer's `beginRefreshAt`.
//!
//! Private keys exist only in memory and in the volume, so a restarted kubelet requests new certificates.

mod key;
mod request;
mod rsa;

use std::{collections::HashMap, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node, Pod, PodCertificateProjection, ServiceAccount};
use kube::api::{Api, DynamicObject, PostParams};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;

use self::key::GeneratedKey;
use self::request::{ConditionType, RequestSpec, RequestStatus};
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
    /// The latest credential, which stays in use during its renewal.
    issued: Option<PodCertificateCredential>,
    request: RequestState,
}

/// The progress of the request for a projection's next certificate.
#[derive(Clone, Default)]
enum RequestState {
    #[default]
    Idle,
    /// The key exists, but its request has not been created. A retry reuses the key, because an RSA key takes
    /// about a second of CPU.
    KeyGenerated(GeneratedKey),
    /// The signer has not answered the PodCertificateRequest `name` yet.
    Pending { name: String, key_pem: String },
    /// The request was denied or has failed.
    Refused { description: String, retry_at: Timestamp },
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

        let next_attempt = match state.request {
            RequestState::Refused { retry_at, .. } => retry_at,
            _ => self.clock.now() + RENEWAL_POLL_INTERVAL,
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
        let needs_request = match &state.request {
            RequestState::Idle | RequestState::KeyGenerated(_) => true,
            RequestState::Pending { .. } => false,
            RequestState::Refused { retry_at, .. } => *retry_at <= self.clock.now(),
        };

        let mut delays = LATER_POLL_DELAYS_MS;
        if needs_request {
            let key = state.key_for_request(&source.key_type).await?;
            let name = self.create_request(pod, source, key.stub).await?;
            state.request = RequestState::Pending { name, key_pem: pem("PRIVATE KEY", &key.pkcs8) };
            delays = INITIAL_POLL_DELAYS_MS;
        }

        for delay in delays {
            let RequestState::Pending { name, .. } = &state.request else { break };
            tokio::time::sleep(Duration::from_millis(*delay)).await;
            let Some(object) = self.requests_api(pod).get_opt(name).await? else {
                // The pending PodCertificateRequest was garbage collected.
                state.request = RequestState::Idle;
                break;
            };
            let status = RequestStatus::from_object(object).map_err(kube::Error::SerdeError)?;
            state.apply_status(&status, self.clock.now());
        }

        match &state.request {
            RequestState::Refused { description, .. } => Err(Error::Failed(description.clone())),
            _ => Ok(()),
        }
    }

    fn requests_api(&self, pod: &Pod) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &pod_ref(pod).namespace, &request::api_resource())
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

        let request_spec = RequestSpec {
            signer_name: &source.signer_name,
            pod_name: &reference.name,
            pod_uid: &reference.uid,
            service_account_name: account,
            service_account_uid: account_uid,
            node_name: node,
            node_uid,
            max_expiration_seconds: source.max_expiration_seconds,
            stub_pkcs10_request: ByteString(stub),
            unverified_user_annotations: source.user_annotations.as_ref(),
        };
        let object = request_spec.into_object().map_err(kube::Error::SerdeError)?;
        Ok(self.requests_api(pod).create(&PostParams::default(), &object).await?.name_any())
    }

    /// Drops the cached credentials of a pod.
    pub(super) fn forget(&self, uid: &str) {
        self.states.lock().retain(|key, _| key.pod_uid.as_str() != uid);
    }
}

impl PodCertificateState {
    /// Returns the key for a new request, which is generated unless an earlier attempt has left one.
    async fn key_for_request(&mut self, key_type: &str) -> Result<GeneratedKey> {
        if let RequestState::KeyGenerated(key) = &self.request {
            return Ok(key.clone());
        }

        // An expired refusal must not outlast a failure to generate the key.
        self.request = RequestState::Idle;
        let key_type = key_type.to_owned();
        let key = blocking(move || key::generate(&key_type)).await?;
        self.request = RequestState::KeyGenerated(key.clone());
        Ok(key)
    }

    /// Updates a `podCertificate` projection's state from the status of its pending PodCertificateRequest.
    fn apply_status(&mut self, status: &RequestStatus, now: Timestamp) {
        let Some(condition) = status.terminal_condition() else { return };
        let RequestState::Pending { name, key_pem } = &self.request else { return };

        let outcome = condition.type_;
        if outcome == ConditionType::Issued {
            let chain = certificates(status.certificate_chain.as_deref().unwrap_or_default()).collect();
            let renew_at = status.begin_refresh_at.unwrap_or(now + RETRY_DELAY);
            self.issued = Some(PodCertificateCredential { key: key_pem.clone(), chain, renew_at });
            self.request = RequestState::Idle;
            return;
        }

        let reason = condition.reason.as_deref().unwrap_or_default();
        let message = condition.message.as_deref().unwrap_or_default();
        let description =
            format!("PodCertificateRequest {name} is {outcome:?}: reason={reason:?} message={message:?}");
        self.request = RequestState::Refused { description, retry_at: now + RETRY_DELAY };
    }
}
