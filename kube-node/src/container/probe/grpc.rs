//! A minimal client for `grpc.health.v1.Health/Check`.
//!
//! The server is a container, and so is not trusted. That rules out tonic's client, which panics on a response
//! whose `grpc-status-details-bin` header is not valid base64.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;

/// The size of the compression flag and the length that precede a gRPC message.
const MESSAGE_PREFIX_BYTES: usize = 5;
const MAX_RESPONSE_BYTES: usize = 1024;

/// The reason why a health check has failed. Users read it in the probe's event.
#[derive(Debug, thiserror::Error)]
pub(super) enum HealthCheckError {
    #[error("failed to connect service {host}:{port}: {source}")]
    Connect { host: String, port: u16, source: io::Error },
    #[error("error: health rpc probe failed: {0}")]
    InvalidRequest(#[from] http::Error),
    #[error("error: health rpc probe failed: {0}")]
    Http2(#[from] hyper::Error),
    /// The response's body is too large or was cut off.
    #[error("error: health rpc probe failed: {0}")]
    ReadBody(#[source] tower::BoxError),
    #[error("error: health rpc probe failed: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error(
        "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {message}"
    )]
    Unimplemented { message: String },
    #[error("error: health rpc probe failed: rpc error: code = {code:?} desc = {message}")]
    Rpc { code: Code, message: String },
    #[error("service unhealthy (responded with {:?})", status.name())]
    Unhealthy { status: ServingStatus },
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    #[prost(enumeration = "ServingStatus", tag = "1")]
    status: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum ServingStatus {
    Unknown = 0,
    Serving = 1,
    NotServing = 2,
    ServiceUnknown = 3,
}

impl ServingStatus {
    fn name(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::Serving => "SERVING",
            Self::NotServing => "NOT_SERVING",
            Self::ServiceUnknown => "SERVICE_UNKNOWN",
        }
    }
}

/// Runs a gRPC health check. Any status other than `SERVING` is a failure.
pub(super) async fn check(host: String, port: u16, service: &str) -> Result<(), HealthCheckError> {
    let address = host.trim_matches(['[', ']']).to_owned();
    let stream = match kube_shared_transport::connect((address, port)).await {
        Ok(stream) => stream,
        Err(source) => return Err(HealthCheckError::Connect { host, port, source }),
    };
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));

    let request = Request::post(format!("http://{host}:{port}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, "kube-probe/1.35")
        .body(Full::new(encode(service)))?;
    let response = sender.send_request(request).await?;

    // The RPC's status is in the trailers, or in the headers of a response that has no body.
    check_rpc_status(response.headers())?;
    let limited = Limited::new(response.into_body(), MAX_RESPONSE_BYTES);
    let body = limited.collect().await.map_err(HealthCheckError::ReadBody)?;
    if let Some(trailers) = body.trailers() {
        check_rpc_status(trailers)?;
    }

    match decode(&body.to_bytes())?.status() {
        ServingStatus::Serving => Ok(()),
        status => Err(HealthCheckError::Unhealthy { status }),
    }
}

/// Fails if the headers have a `grpc-status` other than `OK`.
fn check_rpc_status(headers: &HeaderMap) -> Result<(), HealthCheckError> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let Some(code) = text("grpc-status") else { return Ok(()) };
    let message = text("grpc-message").and_then(kube_api_values::url::path_unescape).unwrap_or_default();

    match Code::from_bytes(code.as_bytes()) {
        Code::Ok => Ok(()),
        Code::Unimplemented => Err(HealthCheckError::Unimplemented { message }),
        code => Err(HealthCheckError::Rpc { code, message }),
    }
}

/// Encodes a length-prefixed `HealthCheckRequest`.
fn encode(service: &str) -> Bytes {
    const UNCOMPRESSED: u8 = 0;

    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut out = BytesMut::new();
    out.put_u8(UNCOMPRESSED);
    out.put_u32(message.len() as u32);
    out.put_slice(&message);
    out.freeze()
}

/// Decodes a length-prefixed `HealthCheckResponse`. A body without a message has the status `UNKNOWN`.
fn decode(body: &[u8]) -> Result<HealthCheckResponse, prost::DecodeError> {
    HealthCheckResponse::decode(body.get(MESSAGE_PREFIX_BYTES..).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_probe_sends_long_service_name() {
        assert_eq!(encode(&"a".repeat(200))[..8], [0, 0, 0, 0, 203, 0x0a, 200, 1]);
    }

    #[test]
    fn grpc_probe_reports_rpc_error() {
        let mut headers = HeaderMap::new();
        tonic::Status::not_found("unknown service").add_header(&mut headers).unwrap();
        let error = check_rpc_status(&headers).unwrap_err().to_string();
        assert!(error.ends_with("code = NotFound desc = unknown service"), "{error}");
    }
}
