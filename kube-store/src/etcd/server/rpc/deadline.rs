//! gRPC deadlines from the `grpc-timeout` header.

use std::time::Duration;

use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// The maximum number of digits in a `grpc-timeout` value.
const MAX_DIGITS: usize = 8;

/// Parses the `grpc-timeout` header. A malformed value means no timeout, whereas Go servers reject the call.
pub(in super::super) fn grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (amount, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if amount.len() > MAX_DIGITS || !amount.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let amount: u64 = amount.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(amount * 3600),
        "M" => Duration::from_secs(amount * 60),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return None,
    })
}

/// Runs `work`, and fails with `DeadlineExceeded` if the timeout elapses first.
pub(super) async fn with_timeout<T>(
    timeout: Option<Duration>,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match timeout {
        None => work.await,
        Some(timeout) => {
            tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(deadline_exceeded()))
        }
    }
}

/// Resolves when the timeout elapses, or never if there is none.
pub(in super::super) async fn wait_for_deadline(timeout: Option<Duration>) {
    match timeout {
        None => std::future::pending().await,
        Some(timeout) => tokio::time::sleep(timeout).await,
    }
}

/// The `DeadlineExceeded` status, with Go's message.
pub(in super::super) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

#[cfg(test)]
mod tests {
    use tonic::codegen::http::HeaderValue;

    use super::*;

    #[test]
    fn grpc_timeout_header_is_parsed() {
        for (text, expected) in [
            ("1H", Some(3_600_000_000_000)),
            ("2M", Some(120_000_000_000)),
            ("3S", Some(3_000_000_000)),
            ("99999999m", Some(99_999_999_000_000)),
            ("5u", Some(5_000)),
            ("7n", Some(7)),
            ("S", None),
            ("", None),
            ("1", None),
            ("1s", None),
            ("-1S", None),
            ("123456789S", None),
            ("1é", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", HeaderValue::from_bytes(text.as_bytes()).unwrap());
            assert_eq!(grpc_timeout(&headers), expected.map(Duration::from_nanos), "{text}");
        }
        assert_eq!(grpc_timeout(&HeaderMap::new()), None);
    }
}
