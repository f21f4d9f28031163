//! The authentication filter.

use http::request::Parts;
use kube_api_http::user::User;
use kube_api_schema::error::Result;

use super::ApiServerState;
use crate::net::serve::CertificateInfo;

/// Returns the user who has sent the request.
pub(super) async fn step(server: &ApiServerState, parts: &mut Parts) -> Result<User> {
    if let Some(certificate) = parts.extensions.get::<CertificateInfo>() {
        let remaining_seconds = certificate.remaining_seconds(server.registry.config.clock.now());
        server.metrics.observe_certificate_lifetime(remaining_seconds);
    }

    let caller = server.authenticator.authenticate(parts, &*server.registry).await;

    // Strip the front proxy's identity headers once they are read, so that no backend trusts them.
    server.authenticator.headers.strip(&mut parts.headers);
    caller
}
