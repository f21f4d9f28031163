//! The errors of admission webhook calls. The messages reach the client, so each includes its cause.

use std::sync::Arc;

use http::StatusCode;
use kube_api_schema::error::Error;
use kube_api_values::base64;

use crate::net::outbound::{RequestError, TargetError};

/// The reason why a webhook call did not admit the request.
#[derive(Debug)]
pub(super) enum WebhookError {
    /// The call failed, so the webhook's `failurePolicy` applies.
    CallFailed(CallError),
    /// The webhook denied the request or does not support dry run, or conversion failed.
    Rejected(Error),
}

/// The reason why a call produced no usable response.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error(
        "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)"
    )]
    NoReviewVersion,
    #[error(transparent)]
    ClientConfig(ClientConfigError),
    #[error("failed to call webhook: {0}")]
    Transport(Box<RequestError>),
    #[error("failed to call webhook: the server answered {0}")]
    Status(StatusCode),
    #[error("received invalid webhook response: {0}")]
    Response(ResponseError),
    #[error("unsupported patch type {0:?}")]
    UnsupportedPatchType(String),
}

/// A webhook's `clientConfig` is unusable. Every call of that webhook fails with a clone of this error.
#[derive(Debug, Clone, thiserror::Error)]
#[error("could not get REST client: {0}")]
pub(super) struct ClientConfigError(Arc<TargetError>);

impl From<TargetError> for ClientConfigError {
    fn from(error: TargetError) -> Self {
        Self(Arc::new(error))
    }
}

/// The reason why a response body is not a valid `AdmissionReview`.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResponseError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("webhook response was absent")]
    Absent,
    #[error("expected response.uid={expected:?}, got {found:?}")]
    WrongUid { expected: String, found: String },
    #[error(
        "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {api_version}, Kind={kind}"
    )]
    WrongKind { api_version: String, kind: String },
    #[error("validating webhook may not return response.{field}")]
    NotMutating { field: &'static str },
    #[error("webhook returned response.patch but not response.patchType")]
    MissingPatchType,
    #[error("webhook returned response.patchType but not response.patch")]
    MissingPatch,
    #[error("response.patch: {0}")]
    PatchEncoding(base64::Error),
    #[error("response.patch is not a base64 string")]
    PatchNotBytes,
}
