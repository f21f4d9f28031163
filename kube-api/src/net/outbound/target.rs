//! The target of an outbound call: a URL or a Service.

use std::sync::Arc;

use http::{HeaderValue, Uri};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::object::{list, text};
use rustls::ClientConfig;
use serde_json::Value;

use super::error::{ServiceError, TargetError, UrlError};
use super::tls::{bundle_verifier, client_config_with_verifier};
use crate::net::egress::EgressType;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The destination, TLS settings and credentials of an outbound call, as in a webhook's `clientConfig`.
#[derive(Debug, Clone)]
pub(crate) struct OutboundTarget {
    /// The URL, as shown in error messages.
    pub(crate) url: String,
    /// The host name that the serving certificate must match.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) path: String,
    /// The Service, if the target is one.
    service: Option<ServiceReference>,
    /// The TLS configuration, or `None` for plain HTTP.
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The `Authorization` header to send, if any.
    pub(super) authorization: Option<HeaderValue>,
    /// Whether the host came from a remote server's response rather than from an administrator.
    is_untrusted_host: bool,
    /// The network whose egress proxy is used, or `None` to bypass the egress selector.
    pub(super) egress: Option<EgressType>,
}

#[derive(Debug, Clone)]
struct ServiceReference {
    namespace: String,
    name: String,
}

impl OutboundTarget {
    /// Parses a webhook's `clientConfig`.
    pub(crate) fn new(config: &Value) -> Result<Self, TargetError> {
        let verifier = bundle_verifier(text(config, "/caBundle"))?;
        let tls = client_config_with_verifier(verifier, None)?;
        if config["service"].is_object() {
            return Ok(Self::from_service(&config["service"], tls));
        }

        let url = text(config, "/url");
        if url.is_empty() {
            return Err(TargetError::NoDestination);
        }
        Self::parse_url(url, Some(tls)).map_err(TargetError::WebhookUrl)
    }

    /// Creates a target for the `service` of a webhook's `clientConfig`.
    fn from_service(service: &Value, tls: Arc<ClientConfig>) -> Self {
        let name = text(service, "/name");
        let namespace = text(service, "/namespace");
        let host = format!("{name}.{namespace}.svc");
        let port = service["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(HTTPS_PORT);
        let path = format!("/{}", text(service, "/path").trim_start_matches('/'));

        Self {
            url: format!("https://{host}:{port}{path}"),
            host,
            port,
            path,
            service: Some(ServiceReference { namespace: namespace.to_owned(), name: name.to_owned() }),
            tls: Some(tls),
            authorization: None,
            is_untrusted_host: false,
            egress: Some(EgressType::Cluster),
        }
    }

    /// Creates a target for an HTTPS URL that an administrator configured.
    pub(crate) fn from_url(url: &str, tls: Arc<ClientConfig>) -> Result<Self, UrlError> {
        Self::parse_url(url, Some(tls))
    }

    /// Parses a URL whose scheme must be `https` with `tls`, and `http` without.
    pub(super) fn parse_url(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self, UrlError> {
        let (scheme, default_port) = if tls.is_some() { ("https", HTTPS_PORT) } else { ("http", HTTP_PORT) };
        let parsed: Uri = url.parse()?;
        let host = parsed.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        if parsed.scheme_str() != Some(scheme) || host.is_empty() {
            return Err(UrlError::SchemeOrHost { url: url.to_owned(), scheme });
        }

        Ok(Self {
            url: url.to_owned(),
            host,
            port: parsed.port_u16().unwrap_or(default_port),
            path: parsed.path_and_query().map_or_default(ToString::to_string),
            service: None,
            tls,
            authorization: None,
            is_untrusted_host: false,
            egress: Some(EgressType::ControlPlane),
        })
    }

    /// Creates a target for an HTTPS URL that this target's server returned. The new target counts as
    /// administrator-configured only if this one does and the host is the same.
    pub(crate) fn for_referenced_url(&self, url: &str) -> Result<Self, TargetError> {
        let target = Self::parse_url(url, self.tls.clone())?;
        Ok(Self {
            is_untrusted_host: self.is_untrusted_host || target.host != self.host,
            egress: self.egress,
            ..target
        })
    }

    /// Resolves a redirect's `Location`. The result keeps the Service and the credentials only if the host
    /// and port are unchanged.
    pub(super) fn redirected(&self, location: &str) -> Result<Self, TargetError> {
        let url = self.absolute_url(location);
        let next = self.for_referenced_url(&url).map_err(|_| TargetError::Redirect)?;
        if next.authority() != self.authority() {
            return Ok(next);
        }
        Ok(Self { url: next.url, path: next.path, ..self.clone() })
    }

    /// Resolves a URL reference against this target's URL, and drops its fragment.
    fn absolute_url(&self, reference: &str) -> String {
        let reference = reference.split('#').next().unwrap_or_default();
        let has_scheme = reference.split_once(['/', '?']).is_some_and(|(start, _)| start.ends_with(':'));
        let authority = self.authority();
        let path = self.path_or_root().split('?').next().unwrap_or_default();

        if has_scheme {
            reference.to_owned()
        } else if reference.starts_with("//") {
            format!("https:{reference}")
        } else if reference.starts_with('/') {
            format!("https://{authority}{reference}")
        } else if reference.starts_with('?') {
            format!("https://{authority}{path}{reference}")
        } else {
            let (directory, _) = path.rsplit_once('/').unwrap_or_default();
            format!("https://{authority}{directory}/{reference}")
        }
    }

    /// Adds a bearer token to the target's credentials.
    pub(crate) fn with_token(self, token: &str) -> Result<Self, TargetError> {
        self.with_authorization(&format!("Bearer {token}"))
    }

    /// Sets the `Authorization` header, marked as sensitive so that it is never logged.
    pub(super) fn with_authorization(self, credentials: &str) -> Result<Self, TargetError> {
        let mut header = HeaderValue::from_str(credentials).map_err(|_| TargetError::Token)?;
        header.set_sensitive(true);
        Ok(Self { authorization: Some(header), ..self })
    }

    /// Returns the host and port for the `Host` header.
    pub(super) fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        let default_port = if self.tls.is_some() { HTTPS_PORT } else { HTTP_PORT };
        if self.port == default_port { host } else { format!("{host}:{}", self.port) }
    }

    /// Sets the network whose egress proxy is used.
    pub(crate) fn with_egress(self, egress: Option<EgressType>) -> Self {
        Self { egress, ..self }
    }

    pub(super) fn path_or_root(&self) -> &str {
        if self.path.is_empty() { "/" } else { &self.path }
    }

    /// Whether the host is from a URL that an administrator configured.
    pub(super) fn is_admin_configured(&self) -> bool {
        self.service.is_none() && !self.is_untrusted_host
    }

    pub(super) fn is_service(&self) -> bool {
        self.service.is_some()
    }

    /// Returns the host and port to dial, resolving the Service if the target is one.
    pub(super) async fn dial_address(&self, lookup: &dyn Lookup) -> Result<(String, u16), ServiceError> {
        let Some(service) = &self.service else { return Ok((self.host.clone(), self.port)) };
        super::resolve_service(lookup, &service.namespace, &service.name, self.port).await
    }
}

/// Returns the cluster IP or external name of a Service, with the port.
pub(crate) fn cluster_address(service: &Value, name: &str, port: u16) -> Result<(String, u16), ServiceError> {
    if text(service, "/spec/type") == "ExternalName" {
        return Ok((text(service, "/spec/externalName").to_owned(), port));
    }
    if !list(service, "/spec/ports").iter().any(|entry| entry["port"] == port) {
        return Err(ServiceError::NoPort { name: name.to_owned(), port });
    }

    match text(service, "/spec/clusterIP") {
        "" | "None" => Err(ServiceError::Headless),
        address => Ok((address.to_owned(), port)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn service_resolves_to_cluster_ip_or_external_name() {
        let service = |spec: Value| json!({"spec": spec});
        let ports = json!([{"port": 443}, {"port": 8443}]);
        for (spec, port, expected) in [
            (json!({"type": "ClusterIP", "clusterIP": "10.96.0.9", "ports": ports}), 8443, "10.96.0.9:8443"),
            (
                json!({"type": "ClusterIP", "clusterIP": "10.96.0.9", "ports": ports}),
                80,
                "no service port 80 found for service \"hook\"",
            ),
            (
                json!({"type": "ClusterIP", "clusterIP": "None", "ports": ports}),
                443,
                "cannot route to service with ClusterIP \"None\"",
            ),
            (
                json!({"type": "ExternalName", "externalName": "hooks.example.com"}),
                443,
                "hooks.example.com:443",
            ),
        ] {
            let found =
                cluster_address(&service(spec), "hook", port).map(|(host, port)| format!("{host}:{port}"));
            assert_eq!(found.unwrap_or_else(|error| error.to_string()), expected);
        }
    }

    #[test]
    fn redirect_to_other_host_drops_credentials() {
        let service = json!({"service": {"name": "a", "namespace": "n", "path": "/x/y"}});
        let first = OutboundTarget::new(&service).unwrap().with_token("t").unwrap();
        for (location, url, is_same) in [
            ("/z?q=/1#f", "https://a.n.svc/z?q=/1", true),
            ("z", "https://a.n.svc/x/z", true),
            ("?q", "https://a.n.svc/x/y?q", true),
            ("https://a.n.svc:443/z", "https://a.n.svc:443/z", true),
            ("//b.example/z", "https://b.example/z", false),
        ] {
            let next = first.redirected(location).unwrap();
            assert_eq!(
                (next.url.as_str(), next.is_service(), next.authorization.is_some()),
                (url, is_same, is_same)
            );
            assert!(!next.redirected("/again").unwrap().is_admin_configured(), "{location}");
        }
        assert!(first.redirected("http://a.n.svc/z").is_err());
    }

    #[test]
    fn webhook_client_config_is_parsed_and_validated() {
        let read = |config: Value| OutboundTarget::new(&config);
        let service = read(json!({"service": {"name": "a", "namespace": "n", "path": "/x"}})).unwrap();
        assert_eq!(service.url, "https://a.n.svc:443/x");
        let plain = read(json!({"url": "https://[::1]:8443/x"})).unwrap();
        assert_eq!((plain.host.as_str(), plain.port, plain.path.as_str()), ("::1", 8443, "/x"));
        for config in [json!({}), json!({"url": "http://a/"}), json!({"url": "https://a/", "caBundle": "%"})]
        {
            assert!(read(config.clone()).is_err(), "{config}");
        }
    }
}
