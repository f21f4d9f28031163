//! Tests for retries and errors when a registry fails.

use super::*;
use server::InjectedFault;

const MANIFEST: &str = "/v2/demo/manifests/v1";

fn status_fault(status: u16, headers: &[(&'static str, &str)]) -> InjectedFault {
    let headers = headers.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    InjectedFault::Respond(status, headers, String::new())
}

#[tokio::test]
async fn registry_408_429_and_5xx_are_retried() {
    let server = registry().await;
    let path = format!("/v2/demo/blobs/{}", digest(b"layer"));
    server.inject_faults(
        MANIFEST,
        [status_fault(429, &[("retry-after", "0")]), status_fault(503, &[]), status_fault(500, &[])],
    );
    server.inject_faults(&path, [status_fault(408, &[]), status_fault(502, &[])]);
    pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    assert_eq!((server.requests_to(MANIFEST).len(), server.requests_to(&path).len()), (4, 3));
}

#[tokio::test]
async fn persistent_429_and_5xx_are_reported() {
    let server = registry().await;
    server.inject_faults(MANIFEST, std::iter::repeat_n(status_fault(503, &[]), 5));
    let error =
        pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err().into_pull_error("x");
    assert!(matches!(&error, Error::Failed(text) if text.contains("503 Service Unavailable")), "{error}");
    assert_eq!(server.requests_to(MANIFEST).len(), 5);
    server.inject_faults(MANIFEST, [status_fault(429, &[("retry-after", "3600")])]);
    let error =
        pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err().into_pull_error("x");
    assert!(error.to_string().contains("429 Too Many Requests"), "{error}");
    assert_eq!(server.requests_to(MANIFEST).len(), 6, "nobody waits for an hour");
}

#[tokio::test]
async fn interrupted_blob_download_resumes_at_offset() {
    let server = registry().await;
    let bytes: Vec<u8> = (0..200_000_u32).flat_map(u32::to_le_bytes).collect();
    let name = server.add_blob(&bytes);
    let path = format!("/v2/demo/blobs/{name}");
    server.inject_faults(&path, [InjectedFault::ResetAfter(300_000), InjectedFault::ResetAfter(100_000)]);
    assert_eq!(blob(&server, &name, bytes.len() as u64).await.unwrap(), bytes);
    let requests = server.requests_to(&path);
    let starts: Vec<u64> = requests.iter().map(|request| range_start(request.range.as_deref())).collect();
    assert_eq!(starts.len(), 3, "{starts:?}");
    // The number of bytes that arrive before the connection reset depends on the kernel, but none are fetched
    // twice.
    assert!(starts[0] == 0 && starts[1] > 0 && starts[2] > starts[1] && starts[2] <= 400_000, "{starts:?}");
}

fn range_start(range: Option<&str>) -> u64 {
    range.map_or(0, |range| range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap())
}

#[tokio::test]
async fn blob_download_restarts_without_range_support() {
    let server = registry().await;
    let bytes: Vec<u8> = (0..200_000_u32).flat_map(u32::to_le_bytes).collect();
    let name = server.add_blob(&bytes);
    let path = format!("/v2/demo/blobs/{name}");
    server.inject_faults(&path, [InjectedFault::ResetAfter(300_000), InjectedFault::IgnoreRange]);
    assert_eq!(blob(&server, &name, bytes.len() as u64).await.unwrap(), bytes);
    // A response with the wrong `Content-Range` is treated as a lack of range support.
    let other = [("content-range", "bytes 0-1/2")];
    server.inject_faults(&path, [InjectedFault::ResetAfter(300_000), status_fault(206, &other)]);
    assert_eq!(blob(&server, &name, bytes.len() as u64).await.unwrap(), bytes);
    assert_eq!(server.requests_to(&path).len(), 2 + 3);
}

#[tokio::test]
async fn truncated_blob_download_fails_after_retries() {
    let server = registry().await;
    let bytes = vec![1; 3 << 20];
    let name = server.add_blob(&bytes);
    let error = blob(&server, &name, bytes.len() as u64 + 1).await.unwrap_err();
    assert!(matches!(error, RegistryError::Broken(_)), "{error:?}");
    let requests = server.requests_to(&format!("/v2/demo/blobs/{name}")).len();
    assert!((5..=12).contains(&requests), "{requests}");
}

#[tokio::test]
async fn not_found_errors_match_containerd_wording() {
    let server = registry().await;
    let found = error_message(pull(&client(), &demo_reference(&server, ":v2"), None).await.unwrap_err());
    let expected = "failed to pull and unpack image \"docker.io/library/x:y\": failed to resolve reference \"docker.io/library/x:y\": \
        docker.io/library/x:y: not found";
    assert_eq!(found, expected);
    let none = digest(b"none");
    let found = error_message(blob(&server, &none, 4).await.unwrap_err());
    assert!(found.contains("content at") && found.contains(&none), "{found}");
}

#[tokio::test]
async fn connection_failure_reports_registry_unavailable() {
    let server = registry().await;
    // Use a port that was just released, which the kernel will not reassign soon.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let reference = ImageReference::parse(&format!("127.0.0.1:{port}/demo:v1")).unwrap();
    let error = pull(&client(), &reference, None).await.unwrap_err().into_pull_error("x");
    assert!(matches!(&error, Error::Unavailable { what: "registry", .. }), "{error}");
    assert!(error.to_string().contains("onnection refused"), "{error}");
    server.inject_faults(MANIFEST, std::iter::repeat_n(InjectedFault::ResetAfter(3), 5));
    let error =
        pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err().into_pull_error("x");
    assert!(matches!(&error, Error::Unavailable { .. }), "{error}");
    assert_eq!(server.requests_to(MANIFEST).len(), 5);
}

#[tokio::test]
async fn unresponsive_registry_times_out() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let reference = format!("127.0.0.1:{}/demo:v1", listener.local_addr().unwrap().port());
    let reference = ImageReference::parse(&reference).unwrap();
    let limits = RetryPolicy { idle_timeout: Duration::from_millis(20), max_attempts: 2, ..retry_policy() };
    let client = RegistryClient { limits, ..RegistryClient::default() };
    // The listener accepts connections but never responds.
    let error = pull(&client, &reference, None).await.unwrap_err();
    assert!(matches!(&error, RegistryError::Broken(text) if text.contains("timed out")), "{error:?}");
    drop(listener);
}

#[tokio::test]
async fn rate_limit_error_has_the_registry_text() {
    for (body, expected) in [
        (
            r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"log in"}]}"#,
            "Requests: toomanyrequests: log in",
        ),
        ("slow down\n", "Requests: slow down"),
        ("<html>", "429 Too Many Requests"),
    ] {
        let server = registry().await;
        server.enable_head();
        server.inject_faults(
            MANIFEST,
            std::iter::repeat_n(InjectedFault::Respond(429, Vec::new(), body.to_owned()), 6),
        );
        let found = error_message(pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err());
        assert!(found.ends_with(expected), "{found}");
    }
}
