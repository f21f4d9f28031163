//! The target of an outbound call: a URL or a Service.

use std::sync::Arc;

use http::{HeaderValue, Uri};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use rustls::ClientConfig;
use serde_json::Value;

use super::tls::{bundle_verifier, client_config_with_verifier};
use crate::net::egress::EgressType;

/// The destination, TLS settings and credentials of an outbound call, as in a webhook's `clientConfig`.
#[derive(Debug, Clone)]
pub(crate) struct OutboundTarget {
    /// The URL, as shown in error messages.
    pub(crate) url: String,
    /// The host name that the serving certificate must match.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) path: String,
    /// The name and namespace of the Service, if the target is one.
    service: Option<(String, String)>,
    /// The TLS configuration, or `None` for plain HTTP.
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The `Authorization` header to send, if any.
    pub(super) authorization: Option<HeaderValue>,
    /// Whether the host came from a remote server's response rather than from an administrator.
    is_untrusted_host: bool,
    /// The network whose egress proxy is used, or `None` to bypass the egress selector.
    pub(super) egress: Option<EgressType>,
}

impl OutboundTarget {
    /// Parses a webhook's `clientConfig`.
    pub(crate) fn new(config: &Value) -> Result<Self, String> {
        let tls = client_config_with_verifier(bundle_verifier(text(config, "/caBundle"))?, None)?;
        if let Some(service) = config.get("service").filter(|service| service.is_object()) {
            let field = |key: &str| service.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
            let port = service.get("port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
            let name = field("name");
            let namespace = field("namespace");
            let port = port.unwrap_or(443);
            let host = format!("{name}.{namespace}.svc");
            let path = format!("/{}", field("path").trim_start_matches('/'));
            let url = format!("https://{host}:{port}{path}");
            let service = Some((name, namespace));
            return Ok(Self {
                url,
                host,
                port,
                path,
                service,
                tls: Some(tls),
                authorization: None,
                is_untrusted_host: false,
                egress: Some(EgressType::Cluster),
            });
        }
        let url = config.get("url").and_then(Value::as_str).unwrap_or_default();
        if url.is_empty() {
            return Err("webhook configuration must have either service or URL".to_owned());
        }
        Self::from_url(url, tls).map_err(|error| format!("Unparsable URL: {error}"))
    }

    /// Creates a target for an HTTPS URL that an administrator configured.
    pub(crate) fn from_url(url: &str, tls: Arc<ClientConfig>) -> Result<Self, String> {
        Self::parse_url(url, Some(tls))
    }

    /// Parses a URL whose scheme must be `https` with `tls`, and `http` without.
    pub(super) fn parse_url(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self, String> {
        let (scheme, default_port) = if tls.is_some() { ("https", 443) } else { ("http", 80) };
        let parsed: Uri = url.parse().map_err(|error: http::uri::InvalidUri| error.to_string())?;
        let host = parsed.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        if parsed.scheme_str() != Some(scheme) || host.is_empty() {
            return Err(format!("{url:?} is no {scheme} URL with a host"));
        }
        let path = parsed.path_and_query().map(ToString::to_string).unwrap_or_default();
        let url = url.to_owned();
        let port = parsed.port_u16().unwrap_or(default_port);
        Ok(Self {
            url,
            host,
            port,
            path,
            service: None,
            tls,
            authorization: None,
            is_untrusted_host: false,
            egress: Some(EgressType::ControlPlane),
        })
    }

    /// Creates a target for an HTTPS URL that this target's server returned. The new target counts as
    /// administrator-configured only if this one does and the host is the same.
    pub(crate) fn for_referenced_url(&self, url: &str) -> Result<Self, String> {
        let target = Self::parse_url(url, self.tls.clone())?;
        Ok(Self {
            is_untrusted_host: self.is_untrusted_host || target.host != self.host,
            egress: self.egress,
            ..target
        })
    }

    /// Resolves a redirect's `Location`. The result keeps the Service and the credentials only if the host
    /// and port are unchanged.
    pub(super) fn redirected(&self, location: &str) -> Result<Self, String> {
        let authority = self.authority();
        let path = self.path_or_root().split('?').next().unwrap_or_default();
        let location = location.split('#').next().unwrap_or_default();
        let url = match location.split_once(['/', '?']) {
            Some((scheme, _)) if scheme.ends_with(':') => location.to_owned(),
            _ if location.starts_with("//") => format!("https:{location}"),
            _ if location.starts_with('/') => format!("https://{authority}{location}"),
            _ if location.starts_with('?') => format!("https://{authority}{path}{location}"),
            _ => format!("https://{authority}{}/{location}", path.rsplit_once('/').unwrap_or_default().0),
        };
        let next =
            self.for_referenced_url(&url).map_err(|_| "redirected to something that is no https URL")?;
        Ok(if next.authority() == authority {
            Self { url: next.url, path: next.path, ..self.clone() }
        } else {
            next
        })
    }

    /// Adds a bearer token to the target's credentials.
    pub(crate) fn with_token(self, token: &str) -> Result<Self, String> {
        self.with_authorization(&format!("Bearer {token}"))
    }

    /// Sets the `Authorization` header, marked as sensitive so that it is never logged.
    pub(super) fn with_authorization(self, credentials: &str) -> Result<Self, String> {
        let mut header = HeaderValue::from_str(credentials).map_err(|_| "the token cannot be sent")?;
        header.set_sensitive(true);
        Ok(Self { authorization: Some(header), ..self })
    }

    /// Returns the host and port for the `Host` header.
    pub(super) fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        let default_port = if self.tls.is_some() { 443 } else { 80 };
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
    pub(super) async fn dial_address(&self, lookup: &dyn Lookup) -> Result<(String, u16), String> {
        let Some((name, namespace)) = &self.service else { return Ok((self.host.clone(), self.port)) };
        super::resolve_service(lookup, namespace, name, self.port).await
    }
}

/// Returns the cluster IP or external name of a Service, with the port. Errors use upstream's messages.
pub(crate) fn cluster_address(service: &Value, name: &str, port: u16) -> Result<(String, u16), String> {
    let kind = text(service, "/spec/type");
    if kind == "ExternalName" {
        return Ok((text(service, "/spec/externalName").to_owned(), port));
    }
    let ports = service.at("/spec/ports").and_then(Value::as_array);
    if !ports.into_iter().flatten().any(|entry| entry["port"] == port) {
        return Err(format!("no service port {port} found for service {name:?}"));
    }
    match text(service, "/spec/clusterIP") {
        "" | "None" => Err("cannot route to service with ClusterIP \"None\"".to_owned()),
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
            assert_eq!(found.unwrap_or_else(|error| error), expected);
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
