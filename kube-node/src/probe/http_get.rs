//! The HTTP GET of a probe or lifecycle handler. As upstream, redirects to the same host are followed, and a
//! redirect to another host is a success with a warning.

use bytes::Bytes;
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::HTTPHeader;

use super::action::{ProbeWarning, connect};
use super::url::{ProbeUrl, is_absolute};
use crate::{Error, Result};

/// The maximum number of bytes read from a response body.
const BODY_LIMIT: usize = 10 * 1024;
const MAX_REQUESTS: usize = 10;

pub(super) async fn get(
    mut url: ProbeUrl,
    headers: &[HTTPHeader],
    user_agent: &str,
) -> Result<Option<ProbeWarning>> {
    let mut headers: Vec<&HTTPHeader> = headers.iter().collect();
    for _ in 0..MAX_REQUESTS {
        let request = build_request(&url, &headers, user_agent)?;
        let response = connect_and_send(&url, request).await.map_err(|error| get_error(&url, &error))?;
        let Some(location) = redirect_location(&response) else { return probe_result(&response) };
        let next = url
            .join(&location)
            .ok_or_else(|| get_error(&url, &format!("unsupported Location {location:?}")))?;
        if !next.has_same_host(&url) {
            return probe_result(&response);
        }
        headers.retain(|header| !(is_absolute(&location) && header.name.eq_ignore_ascii_case("host")));
        url = next;
    }
    Err(get_error(&url, &format!("stopped after {MAX_REQUESTS} redirects")))
}

fn get_error(url: &ProbeUrl, reason: &dyn std::fmt::Display) -> Error {
    Error::Failed(format!("Get {:?}: {reason}", url.to_string()))
}

fn redirect_location(response: &Response<Bytes>) -> Option<String> {
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    let location =
        response.headers().get(header::LOCATION).filter(|location| is_redirect && !location.is_empty());
    location.map(|location| String::from_utf8_lossy(location.as_bytes()).into_owned())
}

fn probe_result(response: &Response<Bytes>) -> Result<Option<ProbeWarning>> {
    match response.status().as_u16() {
        200..=299 => Ok(None),
        300..=399 => Ok(Some(format!(
            "Probe terminated redirects, Response body: {}",
            String::from_utf8_lossy(response.body())
        ))),
        code => Err(Error::Failed(format!("HTTP probe failed with statuscode: {code}"))),
    }
}

fn build_request(
    url: &ProbeUrl,
    custom_headers: &[&HTTPHeader],
    user_agent: &str,
) -> Result<Request<Empty<Bytes>>> {
    let target: Uri =
        url.path.parse().map_err(|_| Error::Invalid(format!("bad probe path in {:?}", url.to_string())))?;
    let mut request = Request::builder().uri(target);
    let host = format!("{}:{}", url.host, url.port);
    let is_overridden = |name: &str| custom_headers.iter().any(|h| h.name.eq_ignore_ascii_case(name));
    for (name, value) in [
        (header::HOST, host.as_str()),
        (header::USER_AGENT, user_agent),
        (header::ACCEPT, "*/*"),
        (header::CONNECTION, "close"),
    ] {
        if !is_overridden(name.as_str()) {
            request = request.header(name, value);
        }
    }
    for header in custom_headers.iter().filter(|h| !h.value.is_empty()) {
        request = request.header(&header.name, &header.value);
    }
    request.body(Empty::new()).map_err(|e| Error::Invalid(e.to_string()))
}

async fn connect_and_send(url: &ProbeUrl, request: Request<Empty<Bytes>>) -> Result<Response<Bytes>> {
    let stream = connect(&url.host, url.port).await?;
    match url.tls {
        false => send(TokioIo::new(stream), request).await,
        true => send(TokioIo::new(super::tls::connect_unverified(stream, &url.host).await?), request).await,
    }
}

async fn send<I>(io: I, request: Request<Empty<Bytes>>) -> Result<Response<Bytes>>
where
    I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
{
    let to_error = |e: hyper::Error| Error::Failed(e.to_string());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.map_err(to_error)?;
    let _driver = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(connection));
    let (head, body) = sender.send_request(request).await.map_err(to_error)?.into_parts();
    // Read the body so that the server sees an orderly close. An oversized body is not an error.
    let body = Limited::new(body, BODY_LIMIT).collect().await.map(|body| body.to_bytes());
    Ok(Response::from_parts(head, body.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use hyper::service::service_fn;
    use tokio::net::TcpListener;

    use super::*;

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
            ("/to//200".to_owned(), "Ok(None)"),
            ("/to/../400".to_owned(), "statuscode: 400"),
            (format!("/to/http://127.0.0.1:{port}/500"), "statuscode: 500"),
            (format!("/to/http://localhost:{port}/500"), "Probe terminated redirects"),
            ("/304".to_owned(), "Probe terminated redirects"),
            ("/loop".to_owned(), "stopped after 10 redirects"),
        ] {
            let url = ProbeUrl { tls: false, host: "127.0.0.1".to_owned(), port, path };
            let outcome = format!("{:?}", get(url, &[], "test").await);
            assert!(outcome.contains(expected), "{outcome}");
        }
    }
}
