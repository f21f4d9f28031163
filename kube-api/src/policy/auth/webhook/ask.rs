//! Sending a review, again if need be.

use std::time::Duration;

use http::StatusCode;
use serde_json::Value;

use crate::net::outbound::Client;

/// How often a server is asked that has trouble, how long after the first time, and by how much longer after each further one.
const ATTEMPTS: usize = 5;
const PAUSE: Duration = Duration::from_millis(500);
const FACTOR: f64 = 1.5;

/// The status of a review that was answered.
pub(super) async fn ask(client: &Client, review: &Value, timeout: Duration) -> Result<Value, String> {
    let (body, mut pause) = (bytes::Bytes::from(review.to_string()), PAUSE);
    for attempt in 1.. {
        let reply = client.ask(body.clone(), timeout).await?;
        if reply.status.is_success() {
            let answer: Result<Value, _> = serde_json::from_slice(&reply.body);
            let status = answer.ok().and_then(|mut answer| answer.get_mut("status").map(Value::take));
            return status.ok_or_else(|| "the response is not a review".to_owned());
        }
        if !passes(reply.status) || attempt >= ATTEMPTS {
            return Err(format!("the server answered {}", reply.status));
        }
        tokio::time::sleep(pause).await;
        pause = pause.mul_f64(FACTOR);
    }
    Err("it was never asked".to_owned())
}

/// Whether what a server says of itself may be over in a moment.
fn passes(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::GATEWAY_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
    )
}
