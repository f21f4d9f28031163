//! Sends a review to a webhook, with retries.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use serde_json::Value;

use crate::net::outbound::{OutboundClient, RequestError};

/// The retry policy for transient webhook errors: maximum attempts, initial backoff and backoff factor.
const MAX_ATTEMPTS: usize = 5;
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const BACKOFF_FACTOR: f64 = 1.5;

/// The reason why a webhook gave no verdict on a review.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReviewError {
    /// No response arrived.
    #[error(transparent)]
    Request(RequestError),
    #[error("the server answered {0}")]
    Status(StatusCode),
    #[error("the response is not a review")]
    Malformed,
}

/// Sends a review and returns the `status` of the response.
pub(super) async fn send_review(
    client: &OutboundClient,
    review: &Value,
    timeout: Duration,
) -> Result<Value, ReviewError> {
    let body = Bytes::from(review.to_string());
    let mut backoff = INITIAL_BACKOFF;
    let mut attempt = 1;
    loop {
        let response = client.post_to_url(body.clone(), timeout).await.map_err(ReviewError::Request)?;
        if response.status.is_success() {
            return review_status(&response.body);
        }
        if !is_retriable(response.status) || attempt >= MAX_ATTEMPTS {
            return Err(ReviewError::Status(response.status));
        }

        tracing::debug!(status = %response.status, attempt, "retrying a review after a transient webhook error");
        tokio::time::sleep(backoff).await;
        backoff = backoff.mul_f64(BACKOFF_FACTOR);
        attempt += 1;
    }
}

fn review_status(body: &[u8]) -> Result<Value, ReviewError> {
    let mut review: Value = serde_json::from_slice(body).map_err(|_| ReviewError::Malformed)?;
    review.get_mut("status").map(Value::take).ok_or(ReviewError::Malformed)
}

/// Whether the HTTP status indicates a transient error that is worth retrying.
fn is_retriable(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::GATEWAY_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
    )
}
