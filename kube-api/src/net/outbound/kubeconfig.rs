//! Loads the target of outbound calls from a kubeconfig file.

use std::path::{Path, PathBuf};

use kube_api_compat::base64;
use kube_api_pki::pki::Identity;
use kube_api_schema::object::text;
use serde_json::Value;

use super::OutboundTarget;
use super::tls::client_config;

/// Unsupported kubeconfig fields. They are rejected, because ignoring them would change a call's destination,
/// trust or credentials.
const UNSUPPORTED_FIELDS: [(&str, &[&str]); 2] = [
    ("cluster", &["insecure-skip-tls-verify", "proxy-url", "tls-server-name"]),
    ("user", &["exec", "auth-provider", "username", "as"]),
];

/// The cluster or user entry of the current context, and the directory that its file paths are relative to.
struct KubeconfigEntry<'k> {
    fields: &'k Value,
    dir: PathBuf,
}

impl OutboundTarget {
    /// Loads the server and the user credentials of a kubeconfig's current context.
    pub(crate) fn from_kubeconfig(path: &Path) -> Result<Self, String> {
        let failed = |error: String| format!("{}: {error}", path.display());
        let text = kube_api_compat::text::read(path).map_err(|error| failed(error.to_string()))?;
        let dir = path.parent().map(Path::to_owned).unwrap_or_default();
        Self::from_kubeconfig_text(&text, dir).map_err(failed)
    }

    fn from_kubeconfig_text(text: &str, dir: PathBuf) -> Result<Self, String> {
        let config: Value = kube_api_compat::yaml::from_str(text).map_err(|error| error.to_string())?;
        let context = find_entry(&config, "context", self::text(&config, "/current-context"))?;
        let cluster = find_entry(&config, "cluster", self::text(context, "/cluster"))?;
        let user = match self::text(context, "/user") {
            "" => &Value::Null,
            name => find_entry(&config, "user", name)?,
        };
        for ((kind, names), fields) in UNSUPPORTED_FIELDS.into_iter().zip([cluster, user]) {
            let is_set = |value: &Value| !matches!(value, Value::Null | Value::Bool(false)) && value != "";
            if let Some(name) = names.iter().find(|name| fields.get(**name).is_some_and(is_set)) {
                return Err(format!("{name} of a {kind} is not supported"));
            }
        }
        let (cluster, user) =
            (KubeconfigEntry { fields: cluster, dir: dir.clone() }, KubeconfigEntry { fields: user, dir });
        let ca_pem = cluster.pem("certificate-authority")?;
        let identity = user.pem("client-certificate")?.zip(user.pem("client-key")?);
        let identity = identity.map(|(cert_pem, key_pem)| Identity { cert_pem, key_pem });
        let tls = client_config(ca_pem.as_deref(), identity.as_ref())?;
        let target = Self::from_url(self::text(cluster.fields, "/server"), tls)?;
        match user.token()? {
            Some(token) => target.with_token(&token),
            None => Ok(target),
        }
    }
}

/// Finds the cluster, context or user called `name` in a kubeconfig.
fn find_entry<'k>(config: &'k Value, kind: &str, name: &str) -> Result<&'k Value, String> {
    let entries = config.get(format!("{kind}s")).and_then(Value::as_array).into_iter().flatten();
    let found =
        entries.into_iter().find(|entry| text(entry, "/name") == name).and_then(|entry| entry.get(kind));
    found.ok_or_else(|| format!("there is no {kind} {name:?}"))
}

impl KubeconfigEntry<'_> {
    fn text(&self, name: &str) -> &str {
        self.fields.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    fn read_file(&self, name: &str) -> Result<Option<String>, String> {
        let path = self.text(name);
        if path.is_empty() {
            return Ok(None);
        }
        let path = self.dir.join(path);
        kube_api_compat::text::read(&path).map(Some).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Reads PEM data from the inline `<name>-data` field, or else from the file in the field `name`.
    fn pem(&self, name: &str) -> Result<Option<String>, String> {
        match self.text(&format!("{name}-data")) {
            "" => self.read_file(name),
            data => {
                let pem = base64::decode(data).ok().and_then(|bytes| String::from_utf8(bytes).ok());
                pem.map(Some).ok_or_else(|| format!("{name}-data is no text in base64"))
            }
        }
    }

    fn token(&self) -> Result<Option<String>, String> {
        Ok(match self.text("token") {
            "" => self.read_file("tokenFile")?.map(|token| token.trim().to_owned()),
            token => Some(token.to_owned()),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(cluster: Value, user: Value) -> Result<OutboundTarget, String> {
        let config = json!({
            "clusters": [{"name": "a", "cluster": {}}, {"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        OutboundTarget::from_kubeconfig_text(&config.to_string(), PathBuf::new())
    }

    #[test]
    fn kubeconfig_current_context_selects_server_and_credentials() {
        let server = json!({"server": "https://127.0.0.1:8443/authorize"});
        let target = read(server.clone(), json!({"token": "t"})).unwrap();
        assert_eq!(
            (target.url.as_str(), target.authorization.unwrap()),
            ("https://127.0.0.1:8443/authorize", "Bearer t".parse().unwrap())
        );
        assert!(read(server.clone(), Value::Null).unwrap().authorization.is_none());
        for (cluster, user, reason) in [
            (json!({"server": "http://a"}), json!({}), "\"http://a\" is no https URL with a host"),
            (
                json!({"server": "https://a", "insecure-skip-tls-verify": true}),
                json!({}),
                "insecure-skip-tls-verify of a cluster is not supported",
            ),
            (server.clone(), json!({"exec": {"command": "x"}}), "exec of a user is not supported"),
            (
                server.clone(),
                json!({"client-certificate-data": "%"}),
                "client-certificate-data is no text in base64",
            ),
            (
                server.clone(),
                json!({"tokenFile": "/no/such/file"}),
                "/no/such/file: No such file or directory (os error 2)",
            ),
        ] {
            assert_eq!(read(cluster, user).err().as_deref(), Some(reason));
        }
    }
}
