//! Requests a certificate with a CertificateSigningRequest.

use std::time::Duration;

use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};
use tokio::time::{Instant, sleep};

use super::request::{Purpose, request};
use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// Between two looks at a request, which the cluster's own controllers answer within milliseconds and people within minutes.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(5)];
/// After this time it is said that a request waits.
const QUIET: Duration = Duration::from_secs(5);

/// Makes a key, asks for its certificate as `client`, and waits for the answer.
pub(super) async fn ask(
    client: &Client,
    purpose: Purpose,
    config: &IdentityConfig,
) -> Result<NodeCertificate> {
    let (key, object) = request(purpose, config)?;
    let object = serde_json::from_value(object).map_err(|error| Error::Invalid(error.to_string()))?;
    let requests: Api<CertificateSigningRequest> = Api::all(client.clone());
    let name = requests.create(&PostParams::default(), &object).await?.name_any();
    let answered = tokio::time::timeout(config.patience, answer(&requests, &name)).await;
    let pem =
        answered.map_err(|_| Error::Deadline(format!("waiting for CertificateSigningRequest {name}")))??;
    NodeCertificate::new(pem, key)
}

async fn answer(requests: &Api<CertificateSigningRequest>, name: &str) -> Result<String> {
    let (asked, [mut pause, longest]) = (Instant::now(), PAUSES);
    let mut is_said = false;
    loop {
        sleep(pause).await;
        pause = (pause * 2).min(longest);
        match requests.get(name).await {
            Ok(request) => {
                if let Some(verdict) = verdict(&request) {
                    return verdict;
                }
            }
            Err(kube::Error::Api(status)) if status.code < 500 => return Err(kube::Error::Api(status).into()),
            Err(error) => tracing::debug!(%error, name, "failed to get the CertificateSigningRequest"),
        }
        if asked.elapsed() >= QUIET && !std::mem::replace(&mut is_said, true) {
            tracing::warn!("CertificateSigningRequest {name} is waiting for approval");
        }
    }
}

/// What has been decided.
pub(super) fn verdict(request: &CertificateSigningRequest) -> Option<Result<String>> {
    let status = request.status.as_ref()?;
    let refusal = status.conditions.iter().flatten().find(|condition| {
        matches!(condition.type_.as_str(), "Denied" | "Failed") && condition.status == "True"
    });
    if let Some(refusal) = refusal {
        let why = refusal.message.as_deref().or(refusal.reason.as_deref()).unwrap_or("no reason is given");
        let text = format!("CertificateSigningRequest {} was refused: {why}", request.name_any());
        return Some(Err(Error::Failed(text)));
    }
    let certificate = status.certificate.as_ref().filter(|certificate| !certificate.0.is_empty())?;
    let text = String::from_utf8(certificate.0.clone());
    Some(text.map_err(|_| Error::Invalid("not a PEM certificate".to_owned())))
}
