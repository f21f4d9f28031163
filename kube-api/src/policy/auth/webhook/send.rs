//! Sends a review to a webhook, with retries.

use std::time::Duration;

use http::StatusCode;
use serde_json::Value;

use crate::net::outbound::OutboundClient;

/// The retry policy for transient webhook errors: maximum attempts, initial backoff and backoff factor.
const MAX_ATTEMPTS: usize = 5;
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const BACKOFF_FACTOR: f64 = 1.5;

/// Sends a review and returns the `status` of the response.
pub(super) async fn send_review(
    client: &OutboundClient,
    review: &Value,
    timeout: Duration,
) -> Result<Value, String> {
    let body = bytes::Bytes::from(review.to_string());
    let mut backoff = INITIAL_BACKOFF;
    for attempt in 1.. {
        let reply = client.post_to_url(body.clone(), timeout).await?;
        if reply.status.is_success() {
            let response: Result<Value, _> = serde_json::from_slice(&reply.body);
            let status = response.ok().and_then(|mut response| response.get_mut("status").map(Value::take));
            return status.ok_or_else(|| "the response is not a review".to_owned());
        }
        if !is_retriable(reply.status) || attempt >= MAX_ATTEMPTS {
            return Err(format!("the server answered {}", reply.status));
        }
        tokio::time::sleep(backoff).await;
        backoff = backoff.mul_f64(BACKOFF_FACTOR);
    }
    Err("it was never asked".to_owned())
}

/// Whether the HTTP status indicates a transient error that is worth retrying.
fn is_retriable(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::GATEWAY_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
    )
}
