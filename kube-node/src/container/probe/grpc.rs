//! A minimal client for `grpc.health.v1.Health/Check`.

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;

use crate::{Error, Result};

const UNIMPLEMENTED: &str = "12";

/// Runs a gRPC health check. Any status other than `SERVING` is a failure.
pub(super) async fn check(host: String, port: u16, service: &str) -> Result<()> {
    let failed = |e: &dyn std::fmt::Display| Error::Failed(format!("error: health rpc probe failed: {e}"));
    let bare = host.trim_matches(['[', ']']).to_owned();
    let stream = kube_shared_transport::connect((bare, port)).await;
    let stream =
        stream.map_err(|e| Error::Failed(format!("failed to connect service {host}:{port}: {e}")))?;
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|e| failed(&e))?;
    let _driver = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(connection));
    let request = Request::post(format!("http://{host}:{port}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, "kube-probe/1.35")
        .body(Full::new(encode(service)))
        .map_err(|e| failed(&e))?;
    let response = sender.send_request(request).await.map_err(|e| failed(&e))?;
    check_rpc_status(response.headers())?;

    let body = Limited::new(response.into_body(), 1024).collect().await.map_err(|e| failed(&e))?;
    body.trailers().map_or(Ok(()), check_rpc_status)?;

    // The request and the response have the wire format of the wrapper types for a string and an integer.
    let status = match i32::decode(body.to_bytes().get(5..).unwrap_or_default()).map_err(|e| failed(&e))? {
        1 => return Ok(()),
        2 => "NOT_SERVING",
        3 => "SERVICE_UNKNOWN",
        _ => "UNKNOWN",
    };
    Err(Error::Failed(format!("service unhealthy (responded with {status:?})")))
}

fn check_rpc_status(headers: &HeaderMap) -> Result<()> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let message = text("grpc-message").and_then(kube_api_values::url::path_unescape).unwrap_or_default();
    let problem = match text("grpc-status") {
        None | Some("0") => return Ok(()),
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
    let message = service.to_owned().encode_to_vec();
    let mut out = BytesMut::new();
    out.put_u8(0);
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
