//! Encodes `ConversionReview` requests and validates the webhook's responses.

use http::StatusCode;
use kube_api_schema::nesting;
use kube_api_schema::object::{clear_meta, text};
use serde_json::{Value, json};

const GROUP: &str = "apiextensions.k8s.io";

/// A webhook's response is a failure or is malformed. The messages are upstream's, and never include the body
/// of an HTTP error.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResponseError {
    #[error("the server rejected our request for an unknown reason")]
    BadRequest,
    #[error("the server could not find the requested resource")]
    NotFound,
    #[error("an error on the server (\"unknown\") has prevented the request from succeeding")]
    ServerError,
    #[error("the server answered {0}")]
    UnexpectedStatus(StatusCode),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(
        "expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got {version}, Kind={kind}"
    )]
    WrongType { version: String, kind: String },
    #[error("no response provided")]
    NoResponse,
    #[error("expected response.uid={expected:?}, got {received:?}")]
    WrongUid { expected: String, received: String },
    /// The conversion failed, and the webhook gave no message.
    #[error("response.result.status was '{status}', not 'Success'")]
    Unsuccessful { status: String },
    /// The conversion failed with the webhook's own message.
    #[error("{message}")]
    Failed { message: String },
}

/// A version of `ConversionReview` that this server can send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReviewVersion {
    V1,
    V1Beta1,
}

impl ReviewVersion {
    /// Parses an entry of `conversionReviewVersions`. Returns `None` if that version is not supported.
    pub(super) fn parse(name: &str) -> Option<Self> {
        [Self::V1, Self::V1Beta1].into_iter().find(|version| version.as_str() == name)
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1Beta1 => "v1beta1",
        }
    }
}

/// Encodes a request to convert `objects` to `version`.
pub(super) fn encode_request(
    review_version: ReviewVersion,
    uid: &str,
    version: &str,
    objects: &[&Value],
) -> String {
    let objects: Vec<Value> = objects.iter().map(|object| without_managed_fields(object)).collect();
    let review = json!({
        "kind": "ConversionReview",
        "apiVersion": format!("{GROUP}/{}", review_version.as_str()),
        "request": {"uid": uid, "desiredAPIVersion": version, "objects": objects},
    });
    review.to_string()
}

/// Strips `managedFields`, which the webhook does not need and which is often half of an object.
fn without_managed_fields(object: &Value) -> Value {
    let mut object = object.clone();
    clear_meta(&mut object, "managedFields");
    object
}

/// Fails unless the HTTP status is one from 200 to 206.
pub(super) fn check_status(status: StatusCode) -> Result<(), ResponseError> {
    if (StatusCode::OK..=StatusCode::PARTIAL_CONTENT).contains(&status) {
        return Ok(());
    }
    Err(match status {
        StatusCode::BAD_REQUEST => ResponseError::BadRequest,
        StatusCode::NOT_FOUND => ResponseError::NotFound,
        status if status.is_server_error() => ResponseError::ServerError,
        status => ResponseError::UnexpectedStatus(status),
    })
}

/// Parses a response into the converted objects. Only a `v1` review must repeat its type and the request's UID.
pub(super) fn decode_response(
    review_version: ReviewVersion,
    uid: &str,
    body: &[u8],
) -> Result<Vec<Value>, ResponseError> {
    let must_echo_request = review_version == ReviewVersion::V1;

    let mut review = nesting::parse(body)?;
    let version = text(&review, "/apiVersion");
    let kind = text(&review, "/kind");
    if must_echo_request && (version != "apiextensions.k8s.io/v1" || kind != "ConversionReview") {
        return Err(ResponseError::WrongType { version: version.to_owned(), kind: kind.to_owned() });
    }

    let Some(response) = review.get_mut("response").filter(|response| response.is_object()) else {
        return Err(ResponseError::NoResponse);
    };
    let response_uid = text(response, "/uid");
    if must_echo_request && response_uid != uid {
        return Err(ResponseError::WrongUid { expected: uid.to_owned(), received: response_uid.to_owned() });
    }

    let status = text(response, "/result/status");
    if status != "Success" {
        return Err(match text(response, "/result/message") {
            "" => ResponseError::Unsuccessful { status: status.to_owned() },
            message => ResponseError::Failed { message: message.to_owned() },
        });
    }

    match response.get_mut("convertedObjects").map(Value::take) {
        Some(Value::Array(objects)) => Ok(objects),
        _ => Ok(Vec::new()),
    }
}
