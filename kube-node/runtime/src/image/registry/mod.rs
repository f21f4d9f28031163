//! A client of image registries: the OCI distribution specification, which is Docker's registry protocol, version 2.
//!
//! It asks for nothing but what pulling needs: manifests (following an index to this machine's platform) and blobs. A registry is hostile
//! input: every answer has a bound, every content is compared with its digest while it arrives, credentials go to the registry
//! and to the token service that it names and nowhere else, and nothing that began over TLS goes on without.
//!
//! | module | what |
//! |---|---|
//! | `reference` | where an image is: registry, repository, tag or digest |
//! | `access`, `config`, `endpoint` | `registries.yaml`, and the endpoints that it gives an image |
//! | `sources` | asking one endpoint after the other |
//! | `digest` | comparing content with its digest |
//! | `fault` | what can go wrong, and what containerd would call it |
//! | `patience` | how long to wait, and how often to try again |
//! | `connect` | TCP, proxies and TLS |
//! | `transport`, `answer` | one request, its redirects, its bounded answer |
//! | `address` | which address may lead to which |
//! | `challenge` | what a registry wants to know first |
//! | `auth` | credentials and tokens |
//! | `manifest`, `blob` | the two things that are fetched |
//! | `download` | a blob's file, which is read while it grows |

mod access;
mod address;
mod answer;
mod auth;
mod blob;
mod challenge;
mod config;
mod connect;
mod digest;
mod download;
mod endpoint;
mod fault;
mod manifest;
mod patience;
mod reference;
mod sources;
#[cfg(test)]
pub(super) mod tests;
mod transport;

use std::sync::atomic::{AtomicBool, Ordering};

use http::Uri;
use kube_node_seam::RegistryAuth;
use parking_lot::RwLock;

use self::{
    access::Route,
    answer::Answer,
    auth::{Credentials, Grants},
    endpoint::Endpoint,
    transport::{Ask, Transport},
};
use super::store::blocking;

pub use self::access::RegistryAccess;
pub(super) use self::{
    download::Download,
    fault::Fault,
    manifest::Resolved,
    patience::Limits,
    reference::{Reference, is_digest},
    sources::Sources,
};

/// Attempts at an endpoint that is not the last one.
const MIRROR_ATTEMPTS: u32 = 2;

/// Speaks to registries. It keeps tokens, so one serves all pulls of a node. Connections are each pull's own, so that edited certificates count.
#[derive(Debug, Default)]
pub(super) struct RegistryClient {
    pub(super) access: RwLock<RegistryAccess>,
    limits: Limits,
    grants: Grants,
}

impl RegistryClient {
    /// The places that may have an image, as somebody with these credentials sees them.
    pub(super) async fn sources<'a>(
        &'a self,
        reference: &'a Reference,
        auth: Option<&RegistryAuth>,
    ) -> Result<Sources<'a>, Fault> {
        let (access, wanted) = (self.access.read().clone(), reference.clone());
        let routes = blocking(move || access.routes(&wanted)).await.map_err(Fault::Local)?;
        let last = routes.len().saturating_sub(1);
        let repository = |(number, route)| {
            let attempts = if number == last { self.limits.attempts } else { MIRROR_ATTEMPTS };
            self.repository(reference, route, auth, Limits { attempts, ..self.limits.clone() })
        };
        Ok(Sources::new(routes.into_iter().enumerate().map(repository).collect()))
    }

    /// A pull secret is for the registry that it names, and not for its mirrors.
    fn repository<'a>(
        &'a self,
        reference: &'a Reference,
        route: Route,
        auth: Option<&RegistryAuth>,
        limits: Limits,
    ) -> Repository<'a> {
        let auth = auth.filter(|_| route.endpoint.mirrored.is_none()).or(route.auth.as_ref());
        Repository {
            grants: &self.grants,
            transport: Transport::new(route.trust, self.access.read().proxies.clone(), limits),
            reference,
            credentials: Credentials::new(auth),
            is_secure: route.endpoint.is_secure.unwrap_or_default().into(),
            endpoint: route.endpoint,
        }
    }
}

/// A repository at one endpoint.
#[derive(Debug)]
struct Repository<'a> {
    grants: &'a Grants,
    transport: Transport,
    reference: &'a Reference,
    endpoint: Endpoint,
    credentials: Credentials,
    is_secure: AtomicBool,
}

impl Repository<'_> {
    fn uri(&self, what: &str, which: &str) -> Result<Uri, Fault> {
        let text = self.endpoint.url(self.is_secure.load(Ordering::Relaxed), what, which);
        text.parse().map_err(|error| Fault::Content(format!("{text}: {error}")))
    }

    /// Goes on with TLS if this is a registry on this machine that turns out to speak it. Plain HTTP is tried first, since some such servers
    /// wait for ever for the end of a handshake's first line.
    async fn switch_to_tls(&self, asked: &Uri) -> bool {
        let is_open = self.endpoint.is_secure.is_none() && !self.is_secure.load(Ordering::Relaxed);
        let patience = self.transport.limits.idle.min(self.transport.limits.connect);
        let switches = is_open && connect::speaks_tls(asked, patience).await;
        self.is_secure.fetch_or(switches, Ordering::Relaxed);
        switches
    }

    /// Asks once, and a second time with what the registry wants to know, if it does.
    async fn ask(&self, ask: Ask) -> Result<Answer, Fault> {
        let (transport, grants) = (&self.transport, self.grants);
        let key = self.credentials.key(&ask.uri, &self.endpoint);
        let known = self.credentials.given().or_else(|| grants.get(&key));
        let answer = transport.get(&ask, known.as_ref()).await?;
        if answer.status() != http::StatusCode::UNAUTHORIZED || answer.strayed {
            return Ok(answer);
        }
        grants.forget(&key);
        let Some(challenge) = answer.challenge() else { return Ok(answer) };
        let Some(grant) =
            self.credentials.answer(transport, &challenge, &ask.uri, &self.endpoint.repository).await?
        else {
            return Ok(answer);
        };
        let header = grant.header.clone();
        grants.keep(key, grant);
        transport.get(&ask, Some(&header)).await
    }
}
