//! Decides for which TLS server names the handshake requests a client certificate.

use super::{PathRoute, Routes};
use crate::annotations::client_auth::CertificateRequest;
use crate::routing::ownership::AliasKind;

impl Routes {
    /// Whether any Ingress needs client certificates.
    pub(crate) fn has_client_auth(&self) -> bool {
        self.has_client_auth
    }

    /// Returns the certificate request for a server name. Like the server's certificate, it is up to the host's
    /// owner: another namespace must not make browsers prompt the owner's visitors.
    pub(crate) fn certificate_request(&self, server_name: &str) -> Option<CertificateRequest> {
        let name = match self.alias(server_name) {
            Some(alias) if alias.kind == AliasKind::Redirect => return None,
            Some(alias) => &alias.host,
            None => server_name,
        };
        let is_trusted = |namespace: &str| self.owners.is_trusted(name, namespace);

        // The path is unknown during the handshake, so the access rules of all paths count.
        let mut guards = Vec::new();
        for host in self.hosts(name) {
            let targets = host.paths.iter().map(|route| &route.target).chain(&host.defaults);
            guards.extend(targets.filter_map(|target| target.guard.as_ref()));
            guards.extend(host.guards.iter().map(|prefix_guard| &prefix_guard.guard));
            guards.extend(host.restrictions.iter().map(|restriction| &restriction.guard));

            // A rule for all paths leaves no requests to the rules of less specific hosts.
            if host.paths.iter().any(|route| route.matches_all() && is_trusted(&route.target.namespace)) {
                break;
            }
        }

        let trusted = guards.into_iter().filter(|guard| is_trusted(&guard.namespace));
        CertificateRequest::new(trusted.filter_map(|guard| guard.client_auth.as_ref()))
    }
}

impl PathRoute {
    fn matches_all(&self) -> bool {
        !self.exact && self.path == "/"
    }
}
