//! Builds a request for an Ingress rule, and compares the controller's response with the rule.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::Uri;
use k8s_openapi::api::networking::v1::Ingress;
use rustls::pki_types::InvalidDnsNameError;

use super::certificate::Certificate;
use super::ingress_controller::{addresses, controller_annotation, is_built_in};
use super::ingress_rule::Rule;
use super::probe::Scheme;
use super::{Finding, Observed, Severity, tls};

/// The label that takes the place of the `*` in a wildcard host.
const WILDCARD_LABEL: &str = "why";
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The place where the ingress controller is reached.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Destination {
    /// The first address in the Ingress's status.
    Published,
    /// Local addresses that forward to the built-in proxy, whose published ones cannot be reached.
    Forwarded { http: Option<SocketAddr>, https: Option<SocketAddr> },
}

/// A query for an ingress controller's response to a `GET`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestQuery {
    /// The controller's IP address or name, which is the only one that is resolved and dialed.
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) scheme: Scheme,
    /// The `Host` header and TLS server name.
    pub(crate) host: String,
    /// The path, with its query string.
    pub(crate) path: String,
}

/// The parts of the controller's response that are checked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    /// The `Location` header.
    pub(crate) location: Option<String>,
    pub(crate) certificate: Option<Certificate>,
}

/// The reason why a request got no response. The finding quotes its text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("timed out after {} seconds", .0.as_secs())]
    TimedOut(Duration),
    #[error("a link-local, multicast or unspecified address is not dialed")]
    Unroutable,
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    TlsConfig(#[from] rustls::Error),
    #[error(transparent)]
    InvalidHost(#[from] InvalidDnsNameError),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

/// Whether an address in an Ingress's status may be dialed. Link-local ones belong to this machine's network.
pub(crate) fn is_routable(ip: IpAddr) -> bool {
    let is_link_local = match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_link_local && !ip.to_canonical().is_unspecified() && !ip.is_multicast()
}

/// A request for one rule of an Ingress.
pub(super) struct RuleRequest<'a> {
    pub(super) ingress: &'a Ingress,
    pub(super) rule: &'a Rule<'a>,
    /// The user's URL, which is known to have a host.
    pub(super) url: Option<&'a Uri>,
    /// The scheme, if the user has written one.
    pub(super) scheme: Option<Scheme>,
}

impl RuleRequest<'_> {
    /// Makes the driver connect to the controller, so it is only for a user who asked for that.
    pub(super) fn send(&self, destination: Destination, observed: &Observed) -> Finding {
        let backend_protocol = controller_annotation(self.ingress, "backend-protocol").unwrap_or_default();
        if backend_protocol.to_uppercase().starts_with("GRPC") {
            return Finding::info("no request is sent to a gRPC backend");
        }
        let Some(query) = self.query(destination, observed) else {
            return Finding::warning("no request was sent, since the controller has no known address");
        };

        let path = query.path.split('?').next().unwrap_or_default();
        let url = format!("{}://{}{path}", query.scheme.as_str(), query.host);
        let title = format!("GET {url} at {} port {}", query.address, query.port);

        let reply = match observed.request(&query) {
            Some(Ok(reply)) => reply,
            Some(Err(error)) => {
                let remedy =
                    "Check that this machine reaches the controller. For another port, give it in the URL.";
                return Finding::warning(format!("{title} gets no response"))
                    .detail(&error.to_string())
                    .remedy(remedy);
            }
            None => return Finding::info(format!("{title} was not sent: there are too many rules")),
        };

        let response = self.judge(&format!("{title} gets status {}", reply.status), &query, reply);
        match check_certificate(&query, reply, observed) {
            Some(certificate) if certificate.severity > response.severity => certificate,
            _ => response,
        }
    }

    /// Returns `None` if the controller has no address at `destination`.
    fn query(&self, destination: Destination, observed: &Observed) -> Option<RequestQuery> {
        let published = *addresses(self.ingress).first()?;
        let host = match self.url.and_then(Uri::host) {
            Some(host) => host.to_ascii_lowercase(),
            None if self.rule.host.is_empty() => published.to_owned(),
            None => self.rule.host.replace('*', WILDCARD_LABEL),
        };
        let path = match self.url.and_then(Uri::path_and_query) {
            Some(path) => path.as_str(),
            None => self.rule.literal_path(),
        };
        let scheme = match self.scheme {
            Some(scheme) => scheme,
            None if tls::is_listed(self.ingress, &host) => Scheme::Https,
            None => Scheme::Http,
        };

        let (address, port) = match destination {
            Destination::Published => {
                let default_port = if scheme == Scheme::Https { HTTPS_PORT } else { HTTP_PORT };
                (published.to_owned(), self.url.and_then(Uri::port_u16).unwrap_or(default_port))
            }
            Destination::Forwarded { http, https } => {
                // The forwarded ports lead to the built-in proxy only.
                if !is_built_in(self.ingress, observed) {
                    return None;
                }
                let local = if scheme == Scheme::Https { https? } else { http? };
                (local.ip().to_string(), local.port())
            }
        };
        Some(RequestQuery { address, port, scheme, host, path: format!("/{}", path.trim_start_matches('/')) })
    }

    /// Judges the status of a response. `state` describes the request and that status.
    fn judge(&self, state: &str, query: &RequestQuery, reply: &Reply) -> Finding {
        match reply.status {
            ..300 => Finding::ok(state),
            300..400 => match reply.location.as_deref() {
                // Without a target, this is no redirect that a client could follow.
                None | Some("") => Finding::ok(state),
                Some(location) => self.judge_redirect(state, query, location),
            },
            404 => self.judge_not_found(state),
            400..500 => {
                let remedy = "Check the Ingress's access annotations, \
                    and the hosts and protocol that the backend accepts.";
                Finding::info(format!("{state}, so the request is refused")).remedy(remedy)
            }
            // A proxy sends Bad Gateway, Service Unavailable and Gateway Timeout in place of its backend.
            502..=504 => {
                let remedy =
                    "Probe the pods, and check the backend's protocol and the controller's timeouts.";
                Finding::error(format!("{state}, so the controller gets no response from the backend"))
                    .remedy(remedy)
            }
            _ => Finding::warning(state).remedy("Read the logs of the backend and of the controller."),
        }
    }

    fn judge_not_found(&self, state: &str) -> Finding {
        // A rule's own path need not be a page, so only the user's URL makes this more than a guess.
        let severity = if self.url.is_some() { Severity::Warning } else { Severity::Info };

        if let Some(target) = controller_annotation(self.ingress, "rewrite-target") {
            let text = format!("{state}, and rewrite-target replaces the whole path with {target:?}");
            let remedy =
                "Check that the result is a path that the backend serves. $1 and $2 need groups in the path.";
            return Finding::new(severity, text).remedy(remedy);
        }

        match self.rule.literal_path() {
            "" | "/" => Finding::new(severity, format!("{state}, and the backend may not serve this path"))
                .remedy("Compare the path and host with those that the backend serves."),
            prefix => {
                let text = format!("{state}, and the backend gets the path with its prefix {prefix:?}");
                Finding::new(severity, text)
                    .remedy("Make the backend serve under the prefix, or remove the prefix with a rewrite.")
            }
        }
    }

    fn judge_redirect(&self, state: &str, query: &RequestQuery, location: &str) -> Finding {
        // The query string may hold a token.
        let shown = location.split(['?', '#']).next().unwrap_or_default();
        let state = format!("{state}, a redirect to {shown:?}");

        // A location that cannot be parsed is taken to have no host, port or known path.
        let target = location.parse::<Uri>().unwrap_or_else(|_| Uri::from_static("*"));
        let is_relative = location.starts_with('/') && !location.starts_with("//");
        let is_same_host = is_relative || target.host() == Some(query.host.as_str());

        let is_public_port =
            target.port_u16().is_none_or(|port| [HTTP_PORT, HTTPS_PORT, query.port].contains(&port));
        let is_same_path = target.path_and_query().is_some_and(|path| path.as_str() == query.path);
        let target_scheme = target.scheme_str().and_then(Scheme::parse);
        let is_upgrade = query.scheme == Scheme::Http && target_scheme == Some(Scheme::Https);

        if is_same_host && !is_public_port {
            Finding::info(format!("{state}, whose port may be the backend's own"))
                .remedy("Tell the backend its public URL, or make it send relative redirects.")
        } else if is_same_host && is_same_path && !is_upgrade {
            Finding::warning(format!("{state}, which makes a loop"))
                .remedy("Remove the redirect. A backend that insists on HTTPS must trust X-Forwarded-Proto.")
        } else if is_same_host && !self.may_route(&query.host, target.path()) {
            Finding::info(format!("{state}, which no rule of this Ingress matches"))
                .remedy("Tell the backend the prefix under which it is published.")
        } else {
            Finding::info(format!("{state}, which is not followed"))
        }
    }

    /// Whether any rule of the Ingress may match this host and path.
    fn may_route(&self, host: &str, path: &str) -> bool {
        let url = format!("http://{host}{path}").parse::<Uri>().unwrap_or_default();
        Rule::all(self.ingress).iter().any(|rule| rule.may_match(&url))
    }
}

/// Returns `None` if the controller presented no certificate.
fn check_certificate(query: &RequestQuery, reply: &Reply, observed: &Observed) -> Option<Finding> {
    let certificate = reply.certificate.as_ref()?;
    let title = format!("the certificate that {} presents", query.address);

    // Only a certificate's DNS names are read, so an IP address is not compared with them.
    let is_ip_address = query.host.parse::<IpAddr>().is_ok();
    let hosts = if is_ip_address { Vec::new() } else { vec![query.host.as_str()] };
    Some(certificate.check(&title, &hosts, observed))
}
