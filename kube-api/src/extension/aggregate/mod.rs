//! Aggregated APIs: versions of API groups that somebody else answers for.
//!
//! Who is asked is a service in this process ([`crate::Builder::aggregated`]), or a server behind a Service that an `APIService` names. A
//! request for such an API takes the same first steps as every other (who asks, and may they), and then goes there as it is, with nothing of
//! what authenticated it: a server behind a Service reads in the headers `X-Remote-…` who asks, and believes them for the sake of this
//! server's certificate ([`crate::Builder::proxy_client`]).
//!
//! # Rules
//! - Every version of a group has an `APIService` object, as upstream: those of built-in kinds are made when the server starts, those of
//!   definitions come and go with them.
//! - One that names a Service is looked at every half a minute, and when something about the Service changes. While its condition `Available`
//!   is not true, requests for it are answered by 503. Others never wait for it.
//! - Discovery and OpenAPI show aggregated APIs beside the server's own, in the order of their priorities. Documents of OpenAPI 3 come from
//!   whoever answers for the API.
//! - A redirect is not followed, and not handed back.
//! - The core group and `apiregistration.k8s.io` are always this server's.
//!
//! # Limits
//! - A Service is reached at its cluster address, as upstream does by default, so that this machine needs a proxy for Services.
//! - A server that has OpenAPI 2 only is not in the documents of version 3.

mod available;
mod keeper;
mod register;
mod registered;
mod routes;
mod status;
mod trust;

use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_api_schema::error::Result;

pub(crate) use trust::Trust;

use crate::catalog::aggregated::remote::Way;
use crate::catalog::view::KindName;
use crate::net::node::{Direct, NodeConnector};
use crate::registry::Registry;
use registered::Registered;
use routes::Routes;

const GROUP: &str = "apiregistration.k8s.io";
const PLURAL: &str = "apiservices";
const KINDS: &[KindName] = &[(GROUP, PLURAL)];

/// Serves what the `APIService` objects say, and follows them as long as the registry is there. It does nothing where they are no kind.
/// Services are reached by `connector`, or else over TCP; `identity` is what this server shows there.
///
/// # Errors
/// When they cannot be read.
pub(crate) async fn start(
    registry: &Arc<Registry>,
    connector: Option<Arc<dyn NodeConnector>>,
    (identity, files): (Option<Identity>, Option<Arc<crate::net::serve::IdentityFiles>>),
) -> Result<()> {
    if registry.kind(GROUP, "v1", PLURAL).is_err() {
        return Ok(());
    }
    let known = registry.fresh_view(KINDS, Registered::all).await?;
    let connector = connector.unwrap_or_else(|| Arc::new(Direct));
    let mut routes = Routes::new(
        Way { reader: Arc::downgrade(&registry.reader), connector, identity, files },
        Arc::downgrade(registry),
    );
    routes.serve(registry, &known.get());
    tokio::spawn(routes.run(known.clone()));
    tokio::spawn(register::run(Arc::downgrade(registry), known, registry.served.changes()));
    Ok(())
}
