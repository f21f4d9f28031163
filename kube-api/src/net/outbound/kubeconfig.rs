//! Loads the target of outbound calls from a kubeconfig file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_pki::pki::Identity;
use kube_api_values::json::{items, text};
use kube_api_values::yaml::{self, Document};
use rustls::ClientConfig;
use serde_json::Value;

use super::OutboundTarget;
use super::error::{TargetError, UrlError};
use super::tls::{ClientTlsError, client_config};

/// Unsupported kubeconfig fields. Ignoring them changes a call's destination or credentials.
const UNSUPPORTED_CLUSTER_FIELDS: [&str; 2] = ["proxy-url", "tls-server-name"];
const UNSUPPORTED_USER_FIELDS: [&str; 4] = ["exec", "auth-provider", "as", "username"];

/// How strictly a kubeconfig is checked. An HTTPS server's certificate is verified in both modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KubeconfigMode {
    /// Requires HTTPS, and rejects unsupported fields and duplicate keys. For webhooks whose response grants access.
    Strict,
    /// Allows plain HTTP, and ignores unsupported fields and a missing context or user. For the audit webhook.
    Lenient,
}

/// The cluster or user entry of the current context, and the directory that its file paths are relative to.
struct KubeconfigEntry<'k> {
    kind: &'static str,
    fields: &'k Value,
    dir: &'k Path,
}

/// A kubeconfig file that describes no usable target.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub(crate) struct KubeconfigError {
    path: PathBuf,
    cause: InvalidKubeconfig,
}

#[derive(Debug, thiserror::Error)]
enum InvalidKubeconfig {
    #[error(transparent)]
    Unreadable(io::Error),
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    #[error("there is no {kind} {name:?}")]
    MissingEntry { kind: &'static str, name: String },
    #[error("{field} of a {kind} is not supported")]
    UnsupportedField { kind: &'static str, field: &'static str },
    /// A file that the kubeconfig names is unreadable.
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("{field} is no text in base64")]
    NotBase64 { field: String },
    #[error("{field}: {cause}")]
    NotText { field: String, cause: io::Error },
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Tls(#[from] ClientTlsError),
    #[error(transparent)]
    Credentials(TargetError),
}

impl OutboundTarget {
    /// Loads the server and the user credentials of a kubeconfig's current context.
    pub(crate) fn from_kubeconfig(path: &Path, mode: KubeconfigMode) -> Result<Self, KubeconfigError> {
        let dir = path.parent().unwrap_or(Path::new(""));
        read_kubeconfig(path, mode)
            .and_then(|config| Self::from_current_context(&config, dir, mode))
            .map_err(|cause| KubeconfigError { path: path.to_owned(), cause })
    }

    fn from_current_context(
        config: &Value,
        dir: &Path,
        mode: KubeconfigMode,
    ) -> Result<Self, InvalidKubeconfig> {
        let is_strict = mode == KubeconfigMode::Strict;
        let context = find_context(config, mode)?;
        let cluster = find_entry(config, "cluster", text(&context["cluster"]))?;
        let user = find_user(config, text(&context["user"]), mode)?;

        let cluster = KubeconfigEntry { kind: "cluster", fields: cluster, dir };
        let user = KubeconfigEntry { kind: "user", fields: user, dir };
        if is_strict {
            cluster.reject(&UNSUPPORTED_CLUSTER_FIELDS)?;
            user.reject(&UNSUPPORTED_USER_FIELDS)?;
        }

        // With a TLS configuration, `parse_url` rejects any scheme but HTTPS.
        let server = cluster.text("server");
        let uses_tls = is_strict || !server.to_ascii_lowercase().starts_with("http:");
        let tls = if uses_tls { Some(tls_config(&cluster, &user)?) } else { None };
        let target = Self::parse_url(server, tls)?;

        match user.authorization()? {
            Some(credentials) => {
                target.with_authorization(&credentials).map_err(InvalidKubeconfig::Credentials)
            }
            None => Ok(target),
        }
    }
}

fn read_kubeconfig(path: &Path, mode: KubeconfigMode) -> Result<Value, InvalidKubeconfig> {
    let text = kube_shared_base::text::read(path).map_err(InvalidKubeconfig::Unreadable)?;
    let config: Value = match mode {
        KubeconfigMode::Strict => yaml::from_str(&text)?,
        KubeconfigMode::Lenient => Document::parse(&text)?.decode()?,
    };
    Ok(config)
}

fn tls_config(
    cluster: &KubeconfigEntry<'_>,
    user: &KubeconfigEntry<'_>,
) -> Result<Arc<ClientConfig>, InvalidKubeconfig> {
    cluster.reject(&["insecure-skip-tls-verify"])?;
    let identity = match (user.pem("client-certificate")?, user.pem("client-key")?) {
        (Some(cert_pem), Some(key_pem)) => Some(Identity { cert_pem, key_pem }),
        _ => None,
    };
    let ca_pem = cluster.pem("certificate-authority")?;
    Ok(client_config(ca_pem.as_deref(), identity.as_ref())?)
}

/// Finds the current context. In lenient mode a missing one is `null`, so that the cluster and the user without
/// a name apply.
fn find_context(config: &Value, mode: KubeconfigMode) -> Result<&Value, InvalidKubeconfig> {
    let found = find_entry(config, "context", text(&config["current-context"]));
    match mode {
        KubeconfigMode::Strict => found,
        KubeconfigMode::Lenient => Ok(found.unwrap_or(&Value::Null)),
    }
}

/// Finds the user that a context names. Returns `null` if calls are made without credentials.
fn find_user<'k>(
    config: &'k Value,
    name: &str,
    mode: KubeconfigMode,
) -> Result<&'k Value, InvalidKubeconfig> {
    match mode {
        // A context need not name a user, but one that it names must exist.
        KubeconfigMode::Strict if name.is_empty() => Ok(&Value::Null),
        KubeconfigMode::Strict => find_entry(config, "user", name),
        KubeconfigMode::Lenient => Ok(find_entry(config, "user", name).unwrap_or(&Value::Null)),
    }
}

/// Finds the cluster, context or user called `name` in a kubeconfig.
fn find_entry<'k>(config: &'k Value, kind: &'static str, name: &str) -> Result<&'k Value, InvalidKubeconfig> {
    items(&config[format!("{kind}s")])
        .iter()
        .find(|entry| text(&entry["name"]) == name)
        .and_then(|entry| entry.get(kind))
        .ok_or_else(|| InvalidKubeconfig::MissingEntry { kind, name: name.to_owned() })
}

impl KubeconfigEntry<'_> {
    fn text(&self, name: &str) -> &str {
        text(&self.fields[name])
    }

    /// Fails if one of the named fields is set.
    fn reject(&self, fields: &[&'static str]) -> Result<(), InvalidKubeconfig> {
        for &field in fields {
            let value = &self.fields[field];
            let is_unset = matches!(value, Value::Null | Value::Bool(false)) || value == "";
            if !is_unset {
                return Err(InvalidKubeconfig::UnsupportedField { kind: self.kind, field });
            }
        }
        Ok(())
    }

    /// Reads the text file in the field `name`, if that is set.
    fn read_file(&self, name: &str) -> Result<Option<String>, InvalidKubeconfig> {
        let path = self.text(name);
        if path.is_empty() {
            return Ok(None);
        }

        let path = self.dir.join(path);
        let contents =
            kube_shared_base::text::read(&path).map_err(|cause| InvalidKubeconfig::File { path, cause })?;
        Ok(Some(contents))
    }

    /// Reads PEM data from the inline `<name>-data` field, or else from the file in the field `name`.
    fn pem(&self, name: &str) -> Result<Option<String>, InvalidKubeconfig> {
        let field = format!("{name}-data");
        let data = self.text(&field);
        if data.is_empty() {
            return self.read_file(name);
        }

        // Inline data is a copy of a file, with its encoding and its byte order marks.
        let Ok(bytes) = kube_api_values::base64::decode(data) else {
            return Err(InvalidKubeconfig::NotBase64 { field });
        };
        let pem = kube_shared_base::text::decode(bytes)
            .map_err(|cause| InvalidKubeconfig::NotText { field, cause })?;
        Ok(Some(pem))
    }

    /// Returns a user's `Authorization` header, from the first of `username`, `token` and `tokenFile` that is set.
    fn authorization(&self) -> Result<Option<String>, InvalidKubeconfig> {
        let username = self.text("username");
        if !username.is_empty() {
            let credentials = STANDARD.encode(format!("{username}:{}", self.text("password")));
            return Ok(Some(format!("Basic {credentials}")));
        }

        let token = self.text("token");
        if !token.is_empty() {
            return Ok(Some(format!("Bearer {token}")));
        }

        let token = self.read_file("tokenFile")?;
        Ok(token.map(|token| format!("Bearer {}", token.trim())))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::KubeconfigMode::{Lenient, Strict};
    use super::*;

    /// Loads a kubeconfig, and returns the target's host, port, path and credentials, or else the error.
    fn load(cluster: &Value, user: &Value, mode: KubeconfigMode) -> String {
        let users = if user == "missing" { json!([]) } else { json!([{"name": "u", "user": user}]) };
        let config = json!({
            "clusters": [{"name": "a", "cluster": {}}, {"name": "c", "cluster": cluster}],
            "users": users,
            "contexts": [{"name": "a"}, {"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        let target = match OutboundTarget::from_current_context(&config, Path::new("/nowhere"), mode) {
            Ok(target) => target,
            Err(error) => return error.to_string(),
        };
        assert_eq!(target.tls.is_some(), target.url.starts_with("https:"));
        assert!(!format!("{:?}", target.authorization).contains("Bearer"));
        let credentials = target.authorization.as_ref().map_or("-", |header| header.to_str().unwrap());
        format!("{} {} {} {credentials}", target.host, target.port, target.path_or_root())
    }

    #[test]
    fn kubeconfig_current_context_selects_server_and_credentials() {
        let cluster = |field: &str, value: Value| json!({"server": "https://a", field: value});
        let server = json!({"server": "https://a"});
        let none = Value::Null;
        for (cluster, user, expected) in [
            (
                &json!({"server": "https://127.0.0.1:8443/x"}),
                &json!({"token": "t"}),
                "127.0.0.1 8443 /x Bearer t",
            ),
            (&server, &none, "a 443 / -"),
            (&json!({}), &none, "empty string"),
            (&json!({"server": "ftp://a/"}), &none, "\"ftp://a/\" is no https URL with a host"),
            (
                &cluster("insecure-skip-tls-verify", json!(true)),
                &none,
                "insecure-skip-tls-verify of a cluster is not supported",
            ),
            (
                &cluster("certificate-authority", json!("missing.crt")),
                &none,
                "/nowhere/missing.crt: No such file or directory (os error 2)",
            ),
            (
                &cluster("certificate-authority-data", json!("%")),
                &none,
                "certificate-authority-data is no text in base64",
            ),
            (
                &server,
                &json!({"client-certificate-data": "%"}),
                "client-certificate-data is no text in base64",
            ),
            (
                &server,
                &json!({"tokenFile": "/no/such/file"}),
                "/no/such/file: No such file or directory (os error 2)",
            ),
        ] {
            assert_eq!([Strict, Lenient].map(|mode| load(cluster, user, mode)), [expected; 2]);
        }
    }

    #[test]
    fn kubeconfig_inline_pem_is_decoded_like_a_file() {
        let fields = json!({"marked-data": STANDARD.encode("\u{feff}a\n\u{feff}b\n"), "utf16-data": STANDARD.encode("a\0")});
        let entry = KubeconfigEntry { kind: "user", fields: &fields, dir: Path::new("") };
        assert_eq!(entry.pem("marked").unwrap().as_deref(), Some("a\nb\n"));
        assert!(entry.pem("utf16").unwrap_err().to_string().starts_with("utf16-data: line 1: "));
    }

    #[test]
    fn only_lenient_kubeconfig_allows_duplicate_keys_and_no_context() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let context = "contexts: [{context: {}}]";
        for text in [
            "clusters: [{cluster: {server: 'https://a'}}]".to_owned(),
            format!("{context}\nclusters: [{{cluster: {{server: 'https://b', server: 'https://a'}}}}]"),
        ] {
            std::fs::write(&file, &text).unwrap();
            let host = |mode| {
                OutboundTarget::from_kubeconfig(file.path(), mode).ok().map(|target| target.host.to_string())
            };
            assert_eq!([Strict, Lenient].map(host), [None, Some("a".to_owned())], "{text}");
        }
    }

    #[test]
    fn only_lenient_kubeconfig_allows_plain_http_and_unsupported_fields() {
        let server = json!({"server": "https://a"});
        let none = Value::Null;
        for (cluster, user, expected) in [
            (&json!({"server": "http://a"}), &none, ["\"http://a\" is no https URL with a host", "a 80 / -"]),
            (
                &json!({"server": "http://[::1]:8080/x?y=z", "insecure-skip-tls-verify": true}),
                &json!({"token": "t"}),
                ["insecure-skip-tls-verify of a cluster is not supported", "::1 8080 /x?y=z Bearer t"],
            ),
            (
                &json!({"server": "https://a", "tls-server-name": "b"}),
                &none,
                ["tls-server-name of a cluster is not supported", "a 443 / -"],
            ),
            (&server, &json!({"exec": {"command": "x"}}), ["exec of a user is not supported", "a 443 / -"]),
            (
                &server,
                &json!({"username": "u", "password": "p"}),
                ["username of a user is not supported", "a 443 / Basic dTpw"],
            ),
            (&server, &json!("missing"), ["there is no user \"u\"", "a 443 / -"]),
        ] {
            assert_eq!([Strict, Lenient].map(|mode| load(cluster, user, mode)), expected);
        }
    }
}
