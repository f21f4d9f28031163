//! The authentication filter.

use kube_api_schema::error::Result;

use super::{ApiServerState, IncomingRequest};
use crate::net::serve::CertificateInfo;

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    if let Some(certificate) = incoming.parts.extensions.get::<CertificateInfo>() {
        let remaining_seconds = certificate.not_after - server.registry.config.clock.now().as_second();
        server.metrics.observe_certificate_lifetime(remaining_seconds);
    }

    // A failure is kept for later, so that the audit filter still records the request.
    incoming.user = server.authenticator.authenticate(&mut incoming.parts, &*server.registry).await;

    // Strip the front proxy's identity headers once they are read, so that no backend trusts them.
    server.authenticator.headers.strip(&mut incoming.parts.headers);
    Ok(())
}
