//! Keys and certificates of `podCertificate` projections, issued through PodCertificateRequests and renewed when the signer says.
//!
//! Keys are in memory and in the volume alone, so a new kubelet asks for new certificates.

use std::{collections::HashMap, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node, Pod, PodCertificateProjection, ServiceAccount};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, PostParams};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use serde_json::{Value, json};

use super::trust::{certificates, pem};
use crate::{Clock, Error, Result, pod::spec::pod_ref};

/// The pauses between looks at a request that was just made, in milliseconds. A signer that is slower holds up no other volume.
const FIRST_LOOKS: [u64; 4] = [50, 150, 300, 500];
/// Between two looks at a renewal.
const LOOK: SignedDuration = SignedDuration::from_secs(10);
/// Before a refused request is made again.
const REFUSED: SignedDuration = SignedDuration::from_mins(10);

/// Pod uid, volume, and the place among its sources.
pub(super) type Key = (String, String, usize);

/// A private key with its certificate chain, both PEM.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) key: String,
    pub(super) chain: String,
    /// When it should be asked for again.
    pub(super) renew: Timestamp,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential").field("renew", &self.renew).finish_non_exhaustive()
    }
}

#[derive(Clone, Default)]
struct State {
    issued: Option<Credential>,
    /// The name of the request that has no answer yet, and its private key.
    pending: Option<(String, String)>,
    /// Why the last request was refused, and until when that holds.
    refusal: Option<(String, Timestamp)>,
}

/// Hands out credentials, asking a signer only when the one at hand gets old.
pub(super) struct Certificates {
    client: Client,
    clock: Clock,
    known: Mutex<HashMap<Key, State>>,
}

impl Certificates {
    pub(super) fn new(client: Client, clock: Clock) -> Self {
        Self { client, clock, known: Mutex::default() }
    }

    /// The credential of a projection. While a renewal takes time or fails, that is the old one.
    pub(super) async fn credential(
        &self,
        pod: &Pod,
        key: Key,
        source: &PodCertificateProjection,
    ) -> Result<Credential> {
        let (mut state, now) = (self.known.lock().get(&key).cloned().unwrap_or_default(), self.clock.now());
        if let Some(fresh) = state.issued.clone().filter(|issued| issued.renew > now) {
            return Ok(fresh);
        }
        let outcome = self.advance(pod, source, &mut state).await;
        self.known.lock().insert(key, state.clone());
        let Some(issued) = state.issued else {
            return outcome.and(Err(Error::Failed("credential bundle is not issued yet".to_owned())));
        };
        if let Err(error) = outcome {
            tracing::warn!(pod = %pod_ref(pod), %error, "failed to renew a pod certificate");
        }
        let next = state.refusal.map_or(self.clock.now() + LOOK, |(_, until)| until);
        Ok(Credential { renew: issued.renew.max(next), ..issued })
    }

    /// Makes a request unless there is one, and takes its answer.
    async fn advance(&self, pod: &Pod, source: &PodCertificateProjection, state: &mut State) -> Result<()> {
        state.refusal.take_if(|(_, until)| *until <= self.clock.now());
        let mut pauses = &[0][..];
        if state.pending.is_none() && state.refusal.is_none() {
            (state.pending, pauses) = (Some(self.request(pod, source).await?), &FIRST_LOOKS[..]);
        }
        for pause in pauses {
            let Some((name, _)) = &state.pending else { break };
            tokio::time::sleep(Duration::from_millis(*pause)).await;
            match self.requests(pod).get_opt(name).await? {
                Some(request) => state.hear(&request.data["status"], self.clock.now()),
                // The cleaner has taken it.
                None => state.pending = None,
            }
        }
        state.refusal.clone().map_or(Ok(()), |(why, _)| Err(Error::Failed(why)))
    }

    fn requests(&self, pod: &Pod) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("certificates.k8s.io", "v1", "PodCertificateRequest");
        Api::namespaced_with(self.client.clone(), &pod_ref(pod).namespace, &ApiResource::from_gvk(&kind))
    }

    /// The name of a new request, and its private key.
    async fn request(&self, pod: &Pod, source: &PodCertificateProjection) -> Result<(String, String)> {
        let (key, stub) = generate(&source.key_type)?;
        let (whose, spec) = (pod_ref(pod), pod.spec.as_ref());
        let node = spec.and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
        let account = spec.and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default");
        let node_uid = Api::<Node>::all(self.client.clone()).get_metadata(node).await?.uid();
        let accounts = Api::<ServiceAccount>::namespaced(self.client.clone(), &whose.namespace);
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": whose.name, "uid": whose.uid});
        let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest",
            "metadata": {"generateName": "req-", "ownerReferences": [owner]},
            "spec": {"signerName": source.signer_name, "podName": whose.name, "podUID": whose.uid,
                "serviceAccountName": account, "serviceAccountUID": accounts.get_metadata(account).await?.uid(),
                "nodeName": node, "nodeUID": node_uid, "maxExpirationSeconds": source.max_expiration_seconds,
                "stubPKCS10Request": ByteString(stub), "unverifiedUserAnnotations": source.user_annotations}});
        let request = serde_json::from_value(request).map_err(kube::Error::SerdeError)?;
        Ok((self.requests(pod).create(&PostParams::default(), &request).await?.name_any(), key))
    }

    /// Forgets the credentials of a pod.
    pub(super) fn forget(&self, uid: &str) {
        self.known.lock().retain(|(pod, ..), _| pod != uid);
    }
}

impl State {
    /// Takes the status of the pending request.
    fn hear(&mut self, status: &Value, now: Timestamp) {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let is_verdict = |c: &&Value| matches!(c["type"].as_str(), Some("Issued" | "Denied" | "Failed"));
        let Some(verdict) = conditions.find(is_verdict) else { return };
        let Some((name, key)) = self.pending.take() else { return };
        if verdict["type"] == "Issued" {
            let chain = certificates(status["certificateChain"].as_str().unwrap_or_default()).collect();
            let renew = status["beginRefreshAt"].as_str().and_then(|at| at.parse().ok());
            self.issued = Some(Credential { key, chain, renew: renew.unwrap_or(now + REFUSED) });
            return;
        }
        let [verdict, reason, message] =
            ["type", "reason", "message"].map(|f| verdict[f].as_str().unwrap_or_default());
        let why = format!("PodCertificateRequest {name} is {verdict}: reason={reason:?} message={message:?}");
        self.refusal = Some((why, now + REFUSED));
    }
}

/// A new private key, PEM, and a PKCS #10 request that says nothing but its public key, DER.
fn generate(key_type: &str) -> Result<(String, Vec<u8>)> {
    let algorithm = match key_type {
        "ECDSAP256" => &rcgen::PKCS_ECDSA_P256_SHA256,
        "ECDSAP384" => &rcgen::PKCS_ECDSA_P384_SHA384,
        "ED25519" => &rcgen::PKCS_ED25519,
        other => {
            return Err(Error::Invalid(format!(
                "keyType {other} is not supported: use ECDSAP256, ECDSAP384 or ED25519"
            )));
        }
    };
    let failed = |error: rcgen::Error| Error::Failed(format!("failed to generate a key: {error}"));
    let (key, mut params) = (KeyPair::generate_for(algorithm).map_err(failed)?, CertificateParams::default());
    params.distinguished_name = DistinguishedName::new();
    let stub = params.serialize_request(&key).map_err(failed)?.der().to_vec();
    Ok((pem("PRIVATE KEY", &version_1(key.serialize_der())), stub))
}

/// PKCS #8 that OpenSSL and Java read: `ring` writes an Ed25519 key as version 2, with the public key after the seed.
fn version_1(key: Vec<u8>) -> Vec<u8> {
    match key.get(2..48) {
        Some([0x02, 0x01, 0x01, algorithm_and_seed @ ..]) => {
            [&[0x30, 0x2e, 0x02, 0x01, 0x00], algorithm_and_seed].concat()
        }
        _ => key,
    }
}
