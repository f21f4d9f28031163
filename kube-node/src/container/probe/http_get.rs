//! The HTTP GET of a probe or lifecycle handler. As upstream, redirects to the same host are followed, and a
//! redirect to another host is a success with a warning.

use bytes::Bytes;
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::HTTPHeader;
use kube_shared_transport::Stream;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::action::{OUTPUT_LIMIT, ProbeOutcome, connect, with_deadline};
use super::tls::connect_unverified;
use super::url::{ProbeUrl, is_absolute};
use crate::{Error, Result};

const NOT_TLS: &str = "http: server gave HTTP response to HTTPS client";
const MAX_REQUESTS: usize = 10;
const MAX_RESPONSE_HEADERS: usize = 1000;

#[derive(Debug, thiserror::Error)]
enum GetError {
    /// The server does not speak TLS.
    #[error(transparent)]
    NotTls(Error),
    #[error(transparent)]
    Failed(#[from] Error),
}

/// An unread response body, which keeps its connection open.
struct ResponseBody {
    incoming: Incoming,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl ResponseBody {
    /// Reads up to [`OUTPUT_LIMIT`] bytes.
    async fn read(mut self) -> Result<String> {
        let mut bytes = Vec::new();
        while bytes.len() < OUTPUT_LIMIT
            && let Some(frame) = self.incoming.frame().await
        {
            bytes.extend_from_slice(&frame.map_err(http_error)?.into_data().unwrap_or_default());
        }

        bytes.truncate(OUTPUT_LIMIT);
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// Runs an HTTP probe. As upstream, a body that cannot be read is an error and not a failure.
pub(super) async fn probe(url: &ProbeUrl, headers: &[HTTPHeader], deadline: Instant) -> Result<ProbeOutcome> {
    let timed_out = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
    let sent = tokio::time::timeout_at(deadline, get(url.clone(), headers, "kube-probe/1.35")).await;
    let response = match sent.unwrap_or_else(|_| Err(get_error(url, &timed_out).into())) {
        Ok(response) => response,
        Err(error) => return Ok(ProbeOutcome::Failure(error.to_string())),
    };

    let status = response.status().as_u16();
    let body = with_deadline(deadline, response.into_body().read()).await?;
    Ok(match status {
        200..=299 => ProbeOutcome::Success,
        300..=399 => ProbeOutcome::Warning(format!("Probe terminated redirects, Response body: {body}")),
        code => ProbeOutcome::Failure(status_failure(code)),
    })
}

/// Returns upstream's message for a probe that got this status code.
pub(super) fn status_failure(code: u16) -> String {
    format!("HTTP probe failed with statuscode: {code}")
}

/// Runs an HTTP lifecycle hook, for which any response is a success. If the server does not speak TLS, the
/// request is repeated in plain text without `Authorization`, and a warning is returned.
pub(super) async fn hook(url: ProbeUrl, headers: &[HTTPHeader]) -> Result<Option<String>> {
    match call_hook(url.clone(), headers).await {
        Err(GetError::NotTls(error)) => {
            let mut headers = headers.to_vec();
            headers.retain(|header| !header.name.eq_ignore_ascii_case("authorization"));
            if let Err(retry_error) = call_hook(ProbeUrl { tls: false, ..url.clone() }, &headers).await {
                // The pod asked for HTTPS, so that is the failure to report.
                tracing::debug!(error = %retry_error, "a lifecycle hook failed over plain HTTP too");
                return Err(error);
            }

            let ProbeUrl { host, port, .. } = url;
            Ok(Some(format!(
                "request to HTTPS lifecycle hook {host}:{port} got HTTP response, retry with HTTP succeeded"
            )))
        }
        Err(GetError::Failed(error)) => Err(error),
        Ok(()) => Ok(None),
    }
}

async fn call_hook(url: ProbeUrl, headers: &[HTTPHeader]) -> Result<(), GetError> {
    let response = get(url, headers, "kube-lifecycle/1.35").await?;
    // The handler may work until it ends the body.
    drop(response.into_body().read().await);
    Ok(())
}

async fn get(
    mut url: ProbeUrl,
    headers: &[HTTPHeader],
    user_agent: &str,
) -> Result<Response<ResponseBody>, GetError> {
    let mut headers: Vec<&HTTPHeader> = headers.iter().collect();
    for _ in 0..MAX_REQUESTS {
        let request = build_request(&url, &headers, user_agent)?;
        let stream = open_stream(&url).await?;
        let response = send(stream, request).await.map_err(|error| get_error(&url, &error))?;

        let Some(location) = redirect_location(&response) else { return Ok(response) };
        let next = url
            .join(&location)
            .ok_or_else(|| get_error(&url, &format!("unsupported Location {location:?}")))?;
        if !next.has_same_host(&url) {
            return Ok(response);
        }

        // A custom `Host` header follows only relative redirects.
        if is_absolute(&location) {
            headers.retain(|header| !header.name.eq_ignore_ascii_case("host"));
        }
        url = next;
    }
    Err(get_error(&url, &format!("stopped after {MAX_REQUESTS} redirects")).into())
}

fn http_error(error: hyper::Error) -> Error {
    Error::Failed(kube_shared_base::error_chain(&error))
}

fn get_error(url: &ProbeUrl, reason: &dyn std::fmt::Display) -> Error {
    Error::Failed(format!("Get {:?}: {reason}", url.to_string()))
}

fn redirect_location(response: &Response<ResponseBody>) -> Option<String> {
    if !matches!(response.status().as_u16(), 301..=303 | 307 | 308) {
        return None;
    }

    let location = response.headers().get(header::LOCATION).filter(|location| !location.is_empty())?;
    Some(String::from_utf8_lossy(location.as_bytes()).into_owned())
}

fn build_request(
    url: &ProbeUrl,
    custom_headers: &[&HTTPHeader],
    user_agent: &str,
) -> Result<Request<Empty<Bytes>>> {
    let target: Uri =
        url.path.parse().map_err(|_| Error::Invalid(format!("bad probe path in {:?}", url.to_string())))?;
    let authority = format!("{}:{}", url.host, url.port);
    let host = first_value(custom_headers, "host").filter(|host| !host.is_empty()).unwrap_or(&authority);

    let mut request = Request::builder().uri(target).header(header::HOST, host);
    for (name, default) in [("user-agent", user_agent), ("accept", "*/*"), ("connection", "close")] {
        if first_value(custom_headers, name).is_none() {
            request = request.header(name, default);
        }
    }

    for header in custom_headers {
        let name = header.name.to_ascii_lowercase();
        match name.as_str() {
            // The host is set above, and the request has no body.
            "host" | "content-length" | "transfer-encoding" | "trailer" => {}
            // An empty first value turns off a header that has a default.
            "user-agent" | "accept" if first_value(custom_headers, &name) == Some("") => {}
            // Only the first `User-Agent` is sent.
            "user-agent" if request.headers_ref().is_some_and(|sent| sent.contains_key("user-agent")) => {}
            _ => request = request.header(name.as_str(), header.value.trim()),
        }
    }
    request.body(Empty::new()).map_err(|error| Error::Invalid(error.to_string()))
}

fn first_value<'a>(headers: &[&'a HTTPHeader], name: &str) -> Option<&'a str> {
    let header: &'a HTTPHeader = headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
    Some(header.value.trim())
}

/// Connects to the URL's server, with TLS if its scheme is HTTPS.
async fn open_stream(url: &ProbeUrl) -> Result<Stream, GetError> {
    let tcp = connect(&url.host, url.port).await.map_err(|error| get_error(url, &error))?;
    let stream = Stream::new(tcp);
    if !url.tls {
        return Ok(stream);
    }

    match connect_unverified(stream, &url.host).await {
        Ok(Some(secured)) => Ok(secured),
        Ok(None) => Err(GetError::NotTls(get_error(url, &NOT_TLS))),
        Err(error) => Err(GetError::Failed(get_error(url, &error))),
    }
}

async fn send(stream: Stream, request: Request<Empty<Bytes>>) -> Result<Response<ResponseBody>> {
    // Small servers depend on how Go's client spells header names, and on what it tolerates.
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .max_headers(MAX_RESPONSE_HEADERS)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(http_error)?;
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));

    let response = sender.send_request(request).await.map_err(http_error)?;
    Ok(response.map(|incoming| ResponseBody { incoming, _connection: connection }))
}

#[cfg(test)]
mod tests {
    use hyper::service::service_fn;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    fn deadline() -> Instant {
        Instant::now() + std::time::Duration::from_secs(60)
    }

    /// Starts a server that answers anything with `response`.
    async fn serve(response: String) -> ProbeUrl {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                stream.peek(&mut [0]).await.unwrap();
                stream.write_all(response.as_bytes()).await.unwrap();
                drop(stream.shutdown().await);
                drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await);
            }
        });
        ProbeUrl { tls: false, host: "127.0.0.1".to_owned(), port, path: "/".to_owned() }
    }

    #[tokio::test]
    async fn http_probe_reads_responses_as_go_does() {
        for (headers, expected) in [
            ("A: b;\r\n c\r\n", "Ok(Success)"),
            ("A b : c\r\n", "Ok(Success)"),
            (&"A: b\r\n".repeat(200), "Ok(Success)"),
            ("Content-Length: 9\r\n", "Err("),
        ] {
            let url = serve(format!("HTTP/1.0 200 OK\r\n{headers}\r\nok")).await;
            let outcome = format!("{:?}", probe(&url, &[], deadline()).await);
            assert!(outcome.starts_with(expected), "{headers}: {outcome}");
        }
    }

    #[tokio::test]
    async fn http_hook_ignores_status_and_falls_back_from_https() {
        let url = serve("HTTP/1.0 404 Not Found\r\n\r\n".to_owned()).await;
        assert_eq!(hook(url.clone(), &[]).await.unwrap(), None);
        assert!(hook(ProbeUrl { tls: true, ..url }, &[]).await.unwrap().is_some());
    }

    #[test]
    fn first_of_repeated_probe_headers_decides() {
        let url = ProbeUrl { tls: false, host: "pod".to_owned(), port: 80, path: "/".to_owned() };
        for (name, values, sent) in
            [("accept", ["a", ""], 2), ("accept", ["", "a"], 0), ("user-agent", ["a", "b"], 1)]
        {
            let custom = values.map(|value| HTTPHeader { name: name.to_owned(), value: value.to_owned() });
            let request = build_request(&url, &custom.each_ref(), "test").unwrap();
            assert_eq!(request.headers().get_all(name).iter().count(), sent, "{name} {values:?}");
        }
    }

    #[test]
    fn empty_probe_header_is_sent_unless_it_has_a_default() {
        let url = ProbeUrl { tls: false, host: "pod".to_owned(), port: 80, path: "/".to_owned() };
        let custom = ["Host", "Accept", "X-Flag"]
            .map(|name| HTTPHeader { name: name.to_owned(), value: String::new() });
        let request = build_request(&url, &custom.each_ref(), "test").unwrap();

        let sent =
            custom.map(|header| request.headers().get(header.name).map(|value| value.to_str().unwrap()));
        assert_eq!(sent, [Some("pod:80"), None, Some("")]);
    }

    /// Builds the test server's response: `/to/X` redirects to X, `/loop` redirects to itself, and `/N`
    /// responds with status code N.
    fn respond(path: &str) -> http::Result<Response<Empty<Bytes>>> {
        match path.strip_prefix("/to/").or((path == "/loop").then_some(path)) {
            Some(location) => Response::builder().status(302).header("location", location),
            None => Response::builder().status(&path[1..]),
        }
        .body(Empty::new())
    }

    #[tokio::test]
    async fn http_probe_follows_redirects_on_same_host() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service =
                    service_fn(|request: Request<_>| std::future::ready(respond(request.uri().path())));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        for (path, expected) in [
            ("/to//200".to_owned(), "Ok(Success)"),
            ("/to/../400".to_owned(), "statuscode: 400"),
            (format!("/to/http://127.0.0.1:{port}/500"), "statuscode: 500"),
            (format!("/to/http://localhost:{port}/500"), "Probe terminated redirects"),
            ("/304".to_owned(), "Probe terminated redirects"),
            ("/loop".to_owned(), "stopped after 10 redirects"),
        ] {
            let url = ProbeUrl { tls: false, host: "127.0.0.1".to_owned(), port, path };
            let outcome = format!("{:?}", probe(&url, &[], deadline()).await);
            assert!(outcome.contains(expected), "{outcome}");
        }
    }
}
