//! Requests a certificate with a CertificateSigningRequest and waits for it to be issued.

use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};
use tokio::time::{Instant, sleep, timeout};

use super::certificate::invalid_pem;
use super::request::{CertificateKind, build_csr};
use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// The first interval for polling a CSR. Controllers approve within milliseconds.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest interval for polling a CSR. Manual approval takes minutes.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time after which a warning is logged that a CSR is still pending.
const PENDING_WARNING_DELAY: Duration = Duration::from_secs(5);

/// Generates a key, submits a CSR for it through `client`, and waits for the certificate.
pub(super) async fn request_certificate(
    client: &Client,
    kind: CertificateKind,
    config: &IdentityConfig,
) -> Result<NodeCertificate> {
    let (key_pem, request) = build_csr(kind, config)?;
    let requests: Api<CertificateSigningRequest> = Api::all(client.clone());
    let name = requests.create(&PostParams::default(), &request).await?.name_any();

    match timeout(config.timeout, wait_for_certificate(&requests, &name)).await {
        Ok(cert_pem) => NodeCertificate::new(cert_pem?, key_pem),
        Err(_elapsed) => Err(Error::Deadline(format!("waiting for CertificateSigningRequest {name}"))),
    }
}

/// Polls a CSR until it is issued or refused. Only server and network errors are retried.
async fn wait_for_certificate(requests: &Api<CertificateSigningRequest>, name: &str) -> Result<String> {
    let submitted_at = Instant::now();
    let mut interval = INITIAL_POLL_INTERVAL;
    let mut has_warned = false;

    loop {
        sleep(interval).await;
        interval = (interval * 2).min(MAX_POLL_INTERVAL);

        match requests.get(name).await {
            Ok(request) => {
                if let Some(outcome) = csr_outcome(&request) {
                    return outcome;
                }
            }
            Err(kube::Error::Api(status)) if status.code < 500 => return Err(kube::Error::Api(status).into()),
            Err(error) => tracing::debug!(%error, name, "failed to get the CertificateSigningRequest"),
        }

        if !has_warned && submitted_at.elapsed() >= PENDING_WARNING_DELAY {
            tracing::warn!("CertificateSigningRequest {name} is waiting for approval");
            has_warned = true;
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

    match &status.certificate {
        Some(ByteString(pem)) if !pem.is_empty() => {
            Some(String::from_utf8(pem.clone()).map_err(|_| invalid_pem()))
        }
        _ => None,
    }
}
