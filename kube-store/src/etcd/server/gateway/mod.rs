//! etcd's gRPC gateway: the gRPC methods as JSON over HTTP, under `/v3/`.
//!
//! A JSON request is transcoded to protobuf and sent through the regular gRPC services, and their response is
//! transcoded back to JSON. No method is implemented twice, so both protocols behave the same. [`routes`]
//! maps paths to methods. The descriptors in `methods.rs` and `messages.rs` are generated from the proto files
//! and checked by a test.
//!
//! The JSON mapping follows etcd 3.5. Output uses the proto field names, strings for 64-bit integers, base64
//! for bytes and names for enum values, and omits default values. Input may also use camelCase names, and
//! numbers for integers and enums; unknown fields and null are ignored. A response stream has one
//! `{"result":…}` object per line, and ends with `{"error":…}` on failure. A request stream is a sequence of
//! objects in one body. Errors use the HTTP status that corresponds to their gRPC code.

mod call;
mod responses;
#[rustfmt::skip]
mod messages;
#[rustfmt::skip]
mod methods;
mod json_splitter;
mod requests;
mod routes;
mod schema;
#[cfg(test)]
mod tests;
mod to_json;
mod to_protobuf;

use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;

use self::call::GatewayCall;
pub(super) use self::routes::is_gateway_path;
use super::etcd_server::EtcdServer;
use super::http_endpoints::{self, HttpResponse};
use crate::net::client_identity::ClientIdentity;

/// Serves a gateway request through the gRPC `services`, for a client with the given certificate identity.
pub(super) async fn respond(
    server: EtcdServer,
    services: Routes,
    client_identity: ClientIdentity,
    request: http::Request<Body>,
) -> HttpResponse {
    let Some(method) = routes::find(request.uri().path()) else {
        return http_endpoints::plain(http::StatusCode::NOT_FOUND, "Not Found\n");
    };
    if request.method() != http::Method::POST {
        return http_endpoints::plain(http::StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    }
    match has_ignored_common_name(&server, &client_identity).await {
        Ok(false) => GatewayCall::new(server, services, method, request).respond().await,
        Ok(true) => http_endpoints::plain(
            http::StatusCode::BAD_REQUEST,
            "CommonName of client sending a request against gateway will be ignored and not used as expected\n",
        ),
        Err(status) => responses::error_response(&status),
    }
}

/// Whether the client's certificate has a Common Name that would authenticate it over gRPC, but that the
/// gateway ignores.
async fn has_ignored_common_name(
    server: &EtcdServer,
    client_identity: &ClientIdentity,
) -> Result<bool, Status> {
    if !server.config.client_cert_auth || client_identity.name().is_none() {
        return Ok(false);
    }
    let anonymous = server.auth.caller(&MetadataMap::new(), &ClientIdentity::default()).await?;
    Ok(!anonymous.is_auth_disabled())
}
