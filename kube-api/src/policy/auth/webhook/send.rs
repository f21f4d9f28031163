//! Sends a review to a webhook, with retries.

use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use http::StatusCode;
use serde_json::Value;

use crate::net::outbound::{OutboundClient, RequestError};

/// The retry policy for transient webhook errors, which allows five attempts in all.
const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(Duration::from_millis(500)).with_factor(1.5).with_max_times(4);

/// The reason why a webhook gave no verdict on a review.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReviewError {
    /// No response arrived.
    #[error(transparent)]
    Request(RequestError),
    #[error("the server answered {0}")]
    Status(StatusCode),
    #[error("the response is not a review")]
    Malformed(#[source] serde_json::Error),
    #[error("the response is not a review")]
    MissingStatus,
}

impl ReviewError {
    /// Whether the webhook answered with a status that is worth retrying.
    fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Status(
                StatusCode::INTERNAL_SERVER_ERROR
                    | StatusCode::GATEWAY_TIMEOUT
                    | StatusCode::TOO_MANY_REQUESTS
            )
        )
    }
}

/// Sends a review and returns the `status` of the response. `timeout` applies to each attempt.
pub(super) async fn send_review(
    client: &OutboundClient,
    review: &Value,
    timeout: Duration,
) -> Result<Value, ReviewError> {
    let body = Bytes::from(review.to_string());
    (|| send_once(client, body.clone(), timeout))
        .retry(BACKOFF)
        .when(ReviewError::is_transient)
        .notify(|error, delay| {
            tracing::debug!(%error, ?delay, "retrying a review after a transient webhook error");
        })
        .await
}

async fn send_once(client: &OutboundClient, body: Bytes, timeout: Duration) -> Result<Value, ReviewError> {
    let response = client.post_to_url(body, timeout).await.map_err(ReviewError::Request)?;
    if !response.status.is_success() {
        return Err(ReviewError::Status(response.status));
    }

    let mut review: Value = serde_json::from_slice(&response.body).map_err(ReviewError::Malformed)?;
    review.get_mut("status").map(Value::take).ok_or(ReviewError::MissingStatus)
}
