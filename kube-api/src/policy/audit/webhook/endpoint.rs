//! Loads the audit webhook's endpoint from a kubeconfig.

use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use kube_api_pki::pki::Identity;
use kube_api_schema::decode::{MediaType, decode};
use kube_api_schema::object::text;
use rustls::ClientConfig;
use serde_json::Value;

use crate::net::outbound::client_config;

/// The address, TLS settings and credentials of the audit webhook.
#[derive(Debug)]
pub(super) struct WebhookEndpoint {
    pub(super) host: String,
    pub(super) port: u16,
    /// The URL's path and query.
    pub(super) path: String,
    /// The TLS configuration, or `None` for plain HTTP.
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The `Authorization` header, marked as sensitive so that it is never logged.
    pub(super) authorization: Option<HeaderValue>,
}

/// Reads the base64 `<key>-data` field, or else the file in the field `key`, relative to the kubeconfig's
/// directory.
fn read_data_or_file(dir: &Path, entry: &Value, key: &str) -> Result<Option<Vec<u8>>, String> {
    let (data, file) = (text(entry, &format!("/{key}-data")), text(entry, &format!("/{key}")));
    if !data.is_empty() {
        return kube_api_compat::base64::decode(data)
            .map(Some)
            .map_err(|error| format!("{key}-data: {error}"));
    }
    if file.is_empty() {
        return Ok(None);
    }
    let contents = std::fs::read(dir.join(file)).map(kube_api_compat::text::to_utf8);
    contents.map(Some).map_err(|error| format!("unable to read {key} {file}: {error}"))
}

/// Finds a named entry in one of a kubeconfig's lists.
fn find_entry<'v>(config: &'v Value, list: &str, name: &str, key: &str) -> &'v Value {
    let entries = config.get(list).and_then(Value::as_array).into_iter().flatten();
    let mut entries = entries.filter(|entry| text(entry, "/name") == name);
    entries.next().and_then(|entry| entry.get(key)).unwrap_or(&Value::Null)
}

impl WebhookEndpoint {
    /// Loads the endpoint from the current context of a kubeconfig file.
    pub(super) fn from_kubeconfig(path: &Path) -> Result<Self, String> {
        let with_path = |error: String| format!("{}: {error}", path.display());
        let text = kube_api_compat::text::read(path).map_err(|error| with_path(error.to_string()))?;
        let config =
            decode(text.as_bytes(), MediaType::Yaml).map_err(|error| with_path(error.to_string()))?.value;
        let dir = path.parent().unwrap_or(Path::new(""));
        Self::new(&config, dir).map_err(with_path)
    }

    fn new(config: &Value, dir: &Path) -> Result<Self, String> {
        let context = find_entry(config, "contexts", text(config, "/current-context"), "context");
        let cluster = find_entry(config, "clusters", text(context, "/cluster"), "cluster");
        let user = find_entry(config, "users", text(context, "/user"), "user");
        let server = text(cluster, "/server");
        let url: Uri = server.parse().map_err(|error| format!("server {server:?}: {error}"))?;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let (tls, port) = match url.scheme_str() {
            Some("https") if !host.is_empty() => (Some(tls_config(cluster, user, dir)?), 443),
            Some("http") if !host.is_empty() => (None, 80),
            _ => return Err(format!("server {server:?} is no URL with a host")),
        };
        let path = url.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let authorization = authorization(user, dir)?;
        Ok(Self { host, port: url.port_u16().unwrap_or(port), path, tls, authorization })
    }
}

fn authorization(user: &Value, dir: &Path) -> Result<Option<HeaderValue>, String> {
    let (token, file, name) = (text(user, "/token"), text(user, "/tokenFile"), text(user, "/username"));
    let credentials = if !name.is_empty() {
        format!("Basic {}", STANDARD.encode(format!("{name}:{}", text(user, "/password"))))
    } else if !token.is_empty() {
        format!("Bearer {token}")
    } else if !file.is_empty() {
        let read = kube_api_compat::text::read(dir.join(file));
        format!(
            "Bearer {}",
            read.map_err(|error| format!("unable to read tokenFile {file}: {error}"))?.trim()
        )
    } else {
        return Ok(None);
    };
    let mut header =
        HeaderValue::from_str(&credentials).map_err(|_| "the user's token is no header".to_owned())?;
    header.set_sensitive(true);
    Ok(Some(header))
}

fn tls_config(cluster: &Value, user: &Value, dir: &Path) -> Result<Arc<ClientConfig>, String> {
    if cluster.get("insecure-skip-tls-verify").is_some_and(|skip| skip == true) {
        return Err("insecure-skip-tls-verify: audit events are not sent to an unverified server".to_owned());
    }
    let pem = |entry, key| {
        read_data_or_file(dir, entry, key)
            .map(|pem| pem.map(|pem| String::from_utf8_lossy(&pem).into_owned()))
    };
    let identity = pem(user, "client-certificate")?.zip(pem(user, "client-key")?);
    let identity = identity.map(|(cert_pem, key_pem)| Identity { cert_pem, key_pem });
    client_config(pem(cluster, "certificate-authority")?.as_deref(), identity.as_ref())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn audit_webhook_endpoint_is_loaded_from_kubeconfig() {
        let config = |cluster: Value, user: Value| {
            json!({"current-context": "b", "contexts": [{"name": "a"}, {"name": "b", "context": {"cluster": "c", "user": "u"}}],
                "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": user}]})
        };
        let read = |cluster, user| WebhookEndpoint::new(&config(cluster, user), Path::new("/nowhere"));
        let plain =
            read(json!({"server": "http://[::1]:8080/audit?cluster=a"}), json!({"token": "secret"})).unwrap();
        assert_eq!((plain.host.as_str(), plain.port, plain.path.as_str()), ("::1", 8080, "/audit?cluster=a"));
        assert!(plain.tls.is_none() && !format!("{plain:?}").contains("secret"));
        let safe = read(json!({"server": "https://audit.example.com"}), json!({})).unwrap();
        assert_eq!((safe.port, safe.path.as_str(), safe.tls.is_some()), (443, "/", true));
        for cluster in [
            json!({}),
            json!({"server": "ftp://a/"}),
            json!({"server": "https://a/", "insecure-skip-tls-verify": true}),
            json!({"server": "https://a/", "certificate-authority": "missing.crt"}),
            json!({"server": "https://a/", "certificate-authority-data": "%"}),
        ] {
            assert!(read(cluster.clone(), json!({})).is_err(), "{cluster}");
        }
    }
}
