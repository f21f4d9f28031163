//! Builds HTTP responses in the format of etcd's JSON gateway.

use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use tonic::body::Body;
use tonic::codegen::http::{HeaderName, HeaderValue, StatusCode};
use tonic::{Code, Status};

use super::super::http_endpoints::{self, HttpResponse};
use super::call::JsonResponseResult;
use super::to_json::quote;

/// Maps a gRPC status code to an HTTP status.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Builds the JSON error response for a failed call.
pub(super) fn error_response(status: &Status) -> HttpResponse {
    let mut message = String::new();
    quote(status.message(), &mut message);
    let code = status.code() as i32;
    let text = format!("{{\"error\":{message},\"code\":{code},\"message\":{message}}}");
    http_endpoints::json(http_status(status.code()), text)
}

/// Builds the response of a unary call.
pub(super) fn unary_response(text: String) -> HttpResponse {
    with_grpc_content_type(http_endpoints::json(StatusCode::OK, text))
}

/// Builds the response of a streaming call. The first item determines the HTTP status.
pub(super) fn streaming_response(
    first: Option<JsonResponseResult>,
    rest: Pin<Box<dyn Stream<Item = JsonResponseResult> + Send>>,
) -> HttpResponse {
    let status = match &first {
        Some(Err(status)) => http_status(status.code()),
        _ => StatusCode::OK,
    };
    let lines =
        stream::iter(first).chain(rest).map(|item| Ok::<_, Status>(Frame::data(encode_stream_item(item))));
    let mut response = http_endpoints::json(status, String::new());
    *response.body_mut() = Body::new(StreamBody::new(lines));
    with_grpc_content_type(response)
}

/// Adds the `grpc-metadata-content-type` header, as etcd's gateway does.
fn with_grpc_content_type(mut response: HttpResponse) -> HttpResponse {
    const KIND: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
    response.headers_mut().insert(KIND, HeaderValue::from_static("application/grpc"));
    response
}

fn encode_stream_item(item: JsonResponseResult) -> Bytes {
    let text = match item {
        Ok(text) => format!("{{\"result\":{text}}}\n"),
        Err(status) => {
            let code = status.code() as i32;
            let http = http_status(status.code());
            let mut message = String::new();
            quote(status.message(), &mut message);
            let number = http.as_u16();
            let reason = http.canonical_reason().unwrap_or_default();
            format!(
                "{{\"error\":{{\"grpc_code\":{code},\"http_code\":{number},\"message\":{message},\"http_status\":\"{reason}\"}}}}"
            )
        }
    };
    text.into()
}
