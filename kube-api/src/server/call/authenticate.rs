//! Who sends a request.

use kube_api_schema::error::Result;

use super::{Arrival, Inner};
use crate::net::serve::Credential;

pub(super) async fn step(server: &Inner, arrival: &mut Arrival<'_>) -> Result<()> {
    if let Some(Credential { end, .. }) = arrival.parts.extensions.get() {
        server.metrics.certificate(end - server.registry.config.clock.now().as_second());
    }
    arrival.user = server.authenticator.authenticate(&mut arrival.parts, &*server.registry).await;
    // What front proxies say has been read, and nobody behind this server is to believe it.
    server.authenticator.headers.forget(&mut arrival.parts.headers);
    Ok(())
}
