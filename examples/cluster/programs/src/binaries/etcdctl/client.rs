//! Sends JSON API requests to one etcd member.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kube_cluster_compose::Failure;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::responses::{ErrorResponse, SnapshotMessage};

trait AsyncByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> AsyncByteStream for T {}

#[derive(Debug, PartialEq, Eq)]
enum DialAddress {
    Tcp(String),
    Unix(PathBuf),
}

/// A client for one etcd endpoint.
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct EndpointClient {
    /// The endpoint URL as the user wrote it.
    pub(super) url: String,
    address: DialAddress,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl EndpointClient {
    /// Parses an endpoint URL. A URL without a scheme uses HTTPS if `tls` is given.
    pub fn new(url: &str, tls: Option<&Arc<ClientConfig>>) -> Result<Self, Failure> {
        let (scheme, rest) = match url.split_once("://") {
            Some((scheme, rest)) => (scheme, rest),
            None if tls.is_some() => ("https", url),
            None => ("http", url),
        };
        let url = url.to_owned();
        let address = rest.trim_end_matches('/').to_owned();
        let tls = match (scheme, tls) {
            ("unix", _) => return Ok(Self { url, address: DialAddress::Unix(rest.into()), tls: None }),
            ("http", _) => None,
            ("https", None) => {
                return Err(format!("{url}: needs --cacert, and usually --cert and --key").into());
            }
            ("https", Some(tls)) => {
                let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
                let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
                Some((TlsConnector::from(Arc::clone(tls)), ServerName::try_from(host)?))
            }
            _ => return Err(format!("{url}: expected http, https or unix").into()),
        };
        Ok(Self { url, address: DialAddress::Tcp(address), tls })
    }

    /// Sends one request and returns the parsed response body.
    pub async fn call(&self, method: &str, request: &Value) -> Result<Value, Failure> {
        let response = self.send(method, request).await?;
        Ok(serde_json::from_slice(&response.into_body().collect().await?.to_bytes())?)
    }

    /// Sends one request and returns the response with its body unread.
    pub(super) async fn send(&self, method: &str, request: &Value) -> Result<Response<Incoming>, Failure> {
        let (mut sender, connection) = http1::handshake(TokioIo::new(self.connect().await?)).await?;
        tokio::spawn(connection);

        let host = match &self.address {
            DialAddress::Tcp(address) => address,
            DialAddress::Unix(_) => "localhost",
        };
        let request =
            Request::post(format!("/v3/{method}")).header("host", host).body(request.to_string())?;
        let response = sender.send_request(request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        // An error whose body is not etcd's JSON is reported by its HTTP status.
        let body = response.into_body().collect().await?.to_bytes();
        match serde_json::from_slice::<ErrorResponse>(&body) {
            Ok(error) => Err(error.message.into()),
            Err(_) => Err(status.to_string().into()),
        }
    }

    /// Streams a snapshot to `out`. `idle_timeout` applies to each chunk, including the first.
    pub async fn snapshot(&self, mut out: tokio::fs::File, idle_timeout: Duration) -> Result<(), Failure> {
        let mut body = self.send("maintenance/snapshot", &json!({})).await?.into_body();

        // The response has one JSON message per line, and a line may span several frames.
        let mut buffer = Vec::new();
        while let Some(frame) = timeout(idle_timeout, body.frame()).await? {
            if let Some(data) = frame?.data_ref() {
                buffer.extend_from_slice(data);
            }
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let message: SnapshotMessage = serde_json::from_slice(buffer.drain(..=end).as_slice())?;
                if let Some(error) = message.error {
                    return Err(error.message.into());
                }
                let chunk = STANDARD.decode(message.result.unwrap_or_default().blob)?;
                out.write_all(&chunk).await?;
            }
        }

        // An unterminated line means that the snapshot is incomplete.
        if !buffer.is_empty() {
            return Err(String::from_utf8_lossy_owned(buffer).into());
        }
        out.flush().await?;
        Ok(out.sync_all().await?)
    }

    async fn connect(&self) -> Result<Box<dyn AsyncByteStream>, Failure> {
        let stream: Box<dyn AsyncByteStream> = match &self.address {
            DialAddress::Tcp(address) => Box::new(kube_shared_transport::connect(address).await?),
            DialAddress::Unix(path) => Box::new(UnixStream::connect(path).await?),
        };
        Ok(match &self.tls {
            Some((connector, name)) => Box::new(connector.connect(name.clone(), stream).await?),
            None => stream,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_url_parses_like_etcdctl() {
        let parse = |url: &str| EndpointClient::new(url, None).map(|server| server.address);
        let address = |text: &str| DialAddress::Tcp(text.to_owned());
        for (url, expected) in [
            ("127.0.0.1:2379", address("127.0.0.1:2379")),
            ("http://[::1]:2379/", address("[::1]:2379")),
            ("unix:///run/etcd.sock", DialAddress::Unix("/run/etcd.sock".into())),
        ] {
            assert_eq!(parse(url).expect(url), expected);
        }
        for invalid in ["https://127.0.0.1:2379", "ftp://x"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
