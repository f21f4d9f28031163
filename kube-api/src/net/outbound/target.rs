//! Where a call goes: a URL, or a Service of the cluster.

use std::sync::Arc;

use http::{HeaderValue, Uri};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use rustls::ClientConfig;
use serde_json::Value;

use super::tls::{bundle_verifier, config_with};

/// What a `clientConfig` says.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    /// The address as errors show it.
    pub(crate) url: String,
    /// The host as its certificate names it.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) path: String,
    /// Name and namespace, if it is a Service.
    service: Option<(String, String)>,
    pub(super) tls: Arc<ClientConfig>,
    /// Credentials besides a certificate.
    pub(super) authorization: Option<HeaderValue>,
    /// Whether somebody else than an administrator has named the host.
    is_hearsay: bool,
}

impl Target {
    /// Reads a `clientConfig`.
    pub(crate) fn new(config: &Value) -> Result<Self, String> {
        let tls = config_with(bundle_verifier(text(config, "/caBundle"))?, None)?;
        if let Some(service) = config.get("service").filter(|service| service.is_object()) {
            let part = |key: &str| service.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
            let port = service.get("port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
            let (name, namespace, port) = (part("name"), part("namespace"), port.unwrap_or(443));
            let host = format!("{name}.{namespace}.svc");
            let path = format!("/{}", part("path").trim_start_matches('/'));
            let url = format!("https://{host}:{port}{path}");
            let service = Some((name, namespace));
            return Ok(Self { url, host, port, path, service, tls, authorization: None, is_hearsay: false });
        }
        let url = config.get("url").and_then(Value::as_str).unwrap_or_default();
        if url.is_empty() {
            return Err("webhook configuration must have either service or URL".to_owned());
        }
        Self::named(url, tls).map_err(|error| format!("Unparsable URL: {error}"))
    }

    /// An https URL that an administrator has written down.
    pub(crate) fn named(url: &str, tls: Arc<ClientConfig>) -> Result<Self, String> {
        let parsed: Uri = url.parse().map_err(|error: http::uri::InvalidUri| error.to_string())?;
        let host = parsed.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        if parsed.scheme_str() != Some("https") || host.is_empty() {
            return Err(format!("{url:?} is no https URL with a host"));
        }
        let path = parsed.path_and_query().map(ToString::to_string).unwrap_or_default();
        let (url, port) = (url.to_owned(), parsed.port_u16().unwrap_or(443));
        Ok(Self { url, host, port, path, service: None, tls, authorization: None, is_hearsay: false })
    }

    /// An https URL that this target has named. On the same host it is as good as if an administrator had.
    pub(crate) fn referred(&self, url: &str) -> Result<Self, String> {
        let target = Self::named(url, Arc::clone(&self.tls))?;
        Ok(Self { is_hearsay: self.is_hearsay || target.host != self.host, ..target })
    }

    /// Where a `Location` leads. Only the same host and port stay a Service and get the credentials.
    pub(super) fn redirected(&self, location: &str) -> Result<Self, String> {
        let (here, path) = (self.authority(), self.path_or_root().split('?').next().unwrap_or_default());
        let location = location.split('#').next().unwrap_or_default();
        let url = match location.split_once(['/', '?']) {
            Some((scheme, _)) if scheme.ends_with(':') => location.to_owned(),
            _ if location.starts_with("//") => format!("https:{location}"),
            _ if location.starts_with('/') => format!("https://{here}{location}"),
            _ if location.starts_with('?') => format!("https://{here}{path}{location}"),
            _ => format!("https://{here}{}/{location}", path.rsplit_once('/').unwrap_or_default().0),
        };
        let next = self.referred(&url).map_err(|_| "redirected to something that is no https URL")?;
        Ok(if next.authority() == here {
            Self { url: next.url, path: next.path, ..self.clone() }
        } else {
            next
        })
    }

    /// The same with a bearer token.
    pub(crate) fn with_token(self, token: &str) -> Result<Self, String> {
        let mut header =
            HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| "the token cannot be sent")?;
        header.set_sensitive(true);
        Ok(Self { authorization: Some(header), ..self })
    }

    /// Host and port as requests name them.
    pub(super) fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        if self.port == 443 { host } else { format!("{host}:{}", self.port) }
    }

    pub(super) fn path_or_root(&self) -> &str {
        if self.path.is_empty() { "/" } else { &self.path }
    }

    /// Whether an administrator has written the host down.
    pub(super) fn is_named(&self) -> bool {
        self.service.is_none() && !self.is_hearsay
    }

    pub(super) fn is_service(&self) -> bool {
        self.service.is_some()
    }

    /// Host and port to dial: those of the Service, if it is one.
    pub(super) async fn place(&self, lookup: &dyn Lookup) -> Result<(String, u16), String> {
        let Some((name, namespace)) = &self.service else { return Ok((self.host.clone(), self.port)) };
        super::locate(lookup, namespace, name, self.port).await
    }
}

/// The address of a Service for one of its ports, in upstream's words if there is none.
pub(crate) fn resolve(service: &Value, name: &str, port: u16) -> Result<(String, u16), String> {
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
    fn a_service_is_called_at_its_address() {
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
            let found = resolve(&service(spec), "hook", port).map(|(host, port)| format!("{host}:{port}"));
            assert_eq!(found.unwrap_or_else(|error| error), expected);
        }
    }

    #[test]
    fn a_redirect_takes_nothing_along_to_another_host() {
        let service = json!({"service": {"name": "a", "namespace": "n", "path": "/x/y"}});
        let first = Target::new(&service).unwrap().with_token("t").unwrap();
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
            assert!(!next.redirected("/again").unwrap().is_named(), "{location}");
        }
        assert!(first.redirected("http://a.n.svc/z").is_err());
    }

    #[test]
    fn client_configurations_are_read() {
        let read = |config: Value| Target::new(&config);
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
