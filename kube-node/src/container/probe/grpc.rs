//! A minimal client for `grpc.health.v1.Health/Check`.

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;

use crate::{Error, Result};

/// Values of the `grpc-status` header.
const OK: &str = "0";
const UNIMPLEMENTED: &str = "12";

/// Values of `HealthCheckResponse.ServingStatus`.
const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;

/// The size of the compression flag and the length that precede a gRPC message.
const MESSAGE_PREFIX_BYTES: usize = 5;
const MAX_RESPONSE_BYTES: usize = 1024;

/// Runs a gRPC health check. Any status other than `SERVING` is a failure.
pub(super) async fn check(host: String, port: u16, service: &str) -> Result<()> {
    let address = host.trim_matches(['[', ']']).to_owned();
    let stream = kube_shared_transport::connect((address, port))
        .await
        .map_err(|error| Error::Failed(format!("failed to connect service {host}:{port}: {error}")))?;
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(rpc_error)?;
    let _connection = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(connection));

    let request = Request::post(format!("http://{host}:{port}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, "kube-probe/1.35")
        .body(Full::new(encode(service)))
        .map_err(rpc_error)?;
    let response = sender.send_request(request).await.map_err(rpc_error)?;

    // The RPC's status is in the trailers, or in the headers of a response that has no body.
    check_rpc_status(response.headers())?;
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.map_err(rpc_error)?;
    if let Some(trailers) = body.trailers() {
        check_rpc_status(trailers)?;
    }

    // The request and the response have the wire format of the wrapper types for a string and an integer.
    let bytes = body.to_bytes();
    let message = bytes.get(MESSAGE_PREFIX_BYTES..).unwrap_or_default();
    let status = match i32::decode(message).map_err(rpc_error)? {
        SERVING => return Ok(()),
        NOT_SERVING => "NOT_SERVING",
        SERVICE_UNKNOWN => "SERVICE_UNKNOWN",
        _ => "UNKNOWN",
    };
    Err(Error::Failed(format!("service unhealthy (responded with {status:?})")))
}

fn rpc_error(error: impl std::fmt::Display) -> Error {
    Error::Failed(format!("error: health rpc probe failed: {error}"))
}

fn check_rpc_status(headers: &HeaderMap) -> Result<()> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let message = text("grpc-message").and_then(kube_api_values::url::path_unescape).unwrap_or_default();
    let problem = match text("grpc-status") {
        None | Some(OK) => return Ok(()),
        Some(UNIMPLEMENTED) => {
            "this server does not implement the grpc health protocol (grpc.health.v1.Health):".to_owned()
        }
        Some(code) => {
            let code = tonic::Code::from_bytes(code.as_bytes());
            format!("health rpc probe failed: rpc error: code = {code:?} desc =")
        }
    };
    Err(Error::Failed(format!("error: {problem} {message}")))
}

/// Encodes a length-prefixed `HealthCheckRequest`.
fn encode(service: &str) -> Bytes {
    const UNCOMPRESSED: u8 = 0;

    let message = service.to_owned().encode_to_vec();
    let mut out = BytesMut::new();
    out.put_u8(UNCOMPRESSED);
    out.put_u32(message.len() as u32);
    out.put_slice(&message);
    out.freeze()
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
