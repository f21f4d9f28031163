//! Requests a certificate with a CertificateSigningRequest and waits for it to be issued.

use std::time::Duration;

use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};
use tokio::time::{Instant, sleep};

use super::request::{CertificateKind, build_csr};
use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// The initial and maximum intervals for polling a CSR. Controllers approve within milliseconds, while manual
/// approval takes minutes.
const POLL_INTERVAL_RANGE: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(5)];
/// The time after which a warning is logged that a CSR is still pending.
const PENDING_WARNING_DELAY: Duration = Duration::from_secs(5);

/// Generates a key, submits a CSR for it through `client`, and waits for the certificate.
pub(super) async fn request_certificate(
    client: &Client,
    purpose: CertificateKind,
    config: &IdentityConfig,
) -> Result<NodeCertificate> {
    let (key, object) = build_csr(purpose, config)?;
    let object = serde_json::from_value(object).map_err(|error| Error::Invalid(error.to_string()))?;
    let requests: Api<CertificateSigningRequest> = Api::all(client.clone());
    let name = requests.create(&PostParams::default(), &object).await?.name_any();
    let issued = tokio::time::timeout(config.timeout, wait_for_certificate(&requests, &name)).await;
    let pem =
        issued.map_err(|_| Error::Deadline(format!("waiting for CertificateSigningRequest {name}")))??;
    NodeCertificate::new(pem, key)
}

async fn wait_for_certificate(requests: &Api<CertificateSigningRequest>, name: &str) -> Result<String> {
    let submitted_at = Instant::now();
    let [mut interval, max_interval] = POLL_INTERVAL_RANGE;
    let mut has_warned = false;
    loop {
        sleep(interval).await;
        interval = (interval * 2).min(max_interval);
        match requests.get(name).await {
            Ok(request) => {
                if let Some(outcome) = csr_outcome(&request) {
                    return outcome;
                }
            }
            Err(kube::Error::Api(status)) if status.code < 500 => return Err(kube::Error::Api(status).into()),
            Err(error) => tracing::debug!(%error, name, "failed to get the CertificateSigningRequest"),
        }
        if submitted_at.elapsed() >= PENDING_WARNING_DELAY && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("CertificateSigningRequest {name} is waiting for approval");
        }
    }
}

/// Returns a CSR's certificate, an error if the CSR was denied or failed, or `None` while it is pending.
pub(super) fn csr_outcome(request: &CertificateSigningRequest) -> Option<Result<String>> {
    let status = request.status.as_ref()?;
    let denial = status.conditions.iter().flatten().find(|condition| {
        matches!(condition.type_.as_str(), "Denied" | "Failed") && condition.status == "True"
    });
    if let Some(denial) = denial {
        let reason = denial.message.as_deref().or(denial.reason.as_deref()).unwrap_or("no reason is given");
        let text = format!("CertificateSigningRequest {} was refused: {reason}", request.name_any());
        return Some(Err(Error::Failed(text)));
    }
    let certificate = status.certificate.as_ref().filter(|certificate| !certificate.0.is_empty())?;
    let text = String::from_utf8(certificate.0.clone());
    Some(text.map_err(|_| Error::Invalid("not a PEM certificate".to_owned())))
}
