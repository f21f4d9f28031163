//! Publishes the client CA and front proxy settings for extension API servers in the
//! `extension-apiserver-authentication` ConfigMap.

use std::sync::{Arc, Weak};
use std::time::Duration;

use jiff::Timestamp;
use kube_api_http::user::User;
use kube_api_schema::error::Result;
use kube_api_storage::reload::POLL_INTERVAL;
use kube_shared_base::next_poll;
use serde_json::{Map, Value, json};
use tokio::sync::watch;
use x509_parser::pem::Pem;

use crate::bootstrap;
use crate::net::serve::FrontProxies;
use crate::policy::auth::RequestHeaders;
use crate::registry::{Registry, ResourceRequestContext};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "extension-apiserver-authentication";
const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const PEM_END: &str = "-----END CERTIFICATE-----";
/// The delay before retrying a failed write of the ConfigMap.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of polls for CA changes between checks that the ConfigMap still exists: about one check a minute.
const POLLS_PER_RESYNC: usize = 12;
/// The time for which an expired CA certificate stays in the bundle, in seconds.
const EXPIRY_GRACE_SECONDS: i64 = 300;

/// The client authentication settings that are published to extension API servers.
#[derive(Debug, Default)]
pub(crate) struct ClusterAuthenticationInfo {
    /// The client CA bundle, in PEM.
    pub(crate) client_ca: String,
    /// The reloadable client CA bundle, which takes precedence over `client_ca`.
    pub(crate) dynamic_client_ca: Option<watch::Receiver<Arc<str>>>,
    /// The front proxies with their reloadable CA, and the request headers that they set.
    pub(crate) proxies: Option<(FrontProxies, RequestHeaders)>,
}

impl ClusterAuthenticationInfo {
    /// Writes the ConfigMap whenever it is missing or a CA has changed. Returns if no CA is configured.
    pub(crate) async fn publish(self, registry: Weak<Registry>) {
        // The data of the last write, or `None` if there was none or it failed.
        let mut written: Option<Map<String, Value>> = None;
        let mut round = 0_usize;
        loop {
            let local = self.data();
            if local.is_empty() {
                return;
            }

            let Some(registry) = registry.upgrade() else { return };
            let is_outdated = written.as_ref() != Some(&local);
            let is_resync = round.is_multiple_of(POLLS_PER_RESYNC);
            let outcome = if is_outdated || is_resync { write(&registry, &local).await } else { Ok(()) };
            drop(registry);

            let delay = match outcome {
                Ok(()) => {
                    written = Some(local);
                    round += 1;
                    POLL_INTERVAL
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to publish ConfigMap {NAME}, will retry");
                    written = None;
                    round = 0;
                    RETRY_DELAY
                }
            };
            tokio::time::sleep_until(next_poll(delay)).await;
        }
    }

    /// Returns the current client CA bundle.
    fn client_ca(&self) -> Arc<str> {
        match &self.dynamic_client_ca {
            Some(current) => Arc::clone(&current.borrow()),
            None => self.client_ca.as_str().into(),
        }
    }

    fn data(&self) -> Map<String, Value> {
        let mut data = Map::new();
        let client_ca = self.client_ca();
        if !client_ca.is_empty() {
            data.insert("client-ca-file".to_owned(), (*client_ca).into());
        }
        if let Some((proxies, headers)) = &self.proxies {
            data.insert("requestheader-client-ca-file".to_owned(), (*proxies.ca_pem()).into());
            for (key, list) in [
                ("allowed-names", &headers.allowed_names),
                ("username-headers", &headers.username),
                ("uid-headers", &headers.uid),
                ("group-headers", &headers.group),
                ("extra-headers-prefix", &headers.extra_prefixes),
            ] {
                data.insert(format!("requestheader-{key}"), json!(list).to_string().into());
            }
        }
        data
    }
}

async fn write(registry: &Registry, local: &Map<String, Value>) -> Result<()> {
    let Ok(kind) = registry.kind("", "v1", "configmaps") else { return Ok(()) };
    let subject = ResourceRequestContext::new(&kind, NAMESPACE, NAME, User::server());
    let now = registry.config.clock.now();
    bootstrap::create_or_update(registry, &subject, |found| merge_config_map(found, local, now))
        .await
        .map(drop)
}

/// Returns the ConfigMap with this server's data merged into that of other API servers.
fn merge_config_map(map: &Value, local: &Map<String, Value>, now: Timestamp) -> Value {
    let mut map = if map.is_object() {
        map.clone()
    } else {
        json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": NAME, "namespace": NAMESPACE}})
    };
    let data = kube_api_schema::object::field_mut(&mut map, "data");
    for (key, value) in local {
        let existing = data.get(key).and_then(Value::as_str).unwrap_or_default();
        let all = merge_value(existing, value.as_str().unwrap_or_default(), now);
        data.insert(key.clone(), all.into());
    }
    map
}

/// Merges this server's value into the existing one: the union of two JSON lists, or of two PEM bundles
/// without expired certificates. A CA that this server has rotated out stays, since other API servers may
/// still use it.
fn merge_value(existing: &str, local: &str, now: Timestamp) -> String {
    // Each of this server's values is either a JSON list or PEM, which never parses as JSON.
    match serde_json::from_str::<Vec<String>>(local) {
        Ok(names) => merge_names(existing, names),
        Err(_) => merge_bundles(existing, local, now),
    }
}

/// Appends the missing names to a JSON list. An existing value that is no such list is replaced.
fn merge_names(existing: &str, local: Vec<String>) -> String {
    let mut all: Vec<String> = serde_json::from_str(existing).unwrap_or_default();
    let new: Vec<String> = local.into_iter().filter(|name| !all.contains(name)).collect();
    all.extend(new);
    json!(all).to_string()
}

fn merge_bundles(existing: &str, local: &str, now: Timestamp) -> String {
    // Compare only the PEM blocks, because other servers may write the same certificates without the
    // preceding text.
    let mut all: Vec<&str> = Vec::new();
    for certificate in pem_blocks(existing).chain(pem_blocks(local)) {
        if !all.contains(&certificate) && !is_expired(certificate, now) {
            all.push(certificate);
        }
    }
    all.iter().map(|certificate| format!("{certificate}\n")).collect()
}

/// Returns the certificates of a PEM bundle, without the text between them.
fn pem_blocks(bundle: &str) -> impl Iterator<Item = &str> {
    bundle
        .split_inclusive(PEM_END)
        .filter(|text| text.ends_with(PEM_END))
        .filter_map(|text| text.get(text.rfind(PEM_BEGIN)?..))
}

/// Whether a certificate has expired. One that cannot be parsed is kept.
fn is_expired(certificate: &str, now: Timestamp) -> bool {
    let Some(Ok(pem)) = Pem::iter_from_buffer(certificate.as_bytes()).next() else { return false };
    let Ok(parsed) = pem.parse_x509() else { return false };
    parsed.validity().not_after.timestamp() < now.as_second() - EXPIRY_GRACE_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_pki::pki::Pki;

    #[test]
    fn authentication_configmap_merges_values_of_several_servers() {
        let certificate = |text: &str| format!("{PEM_BEGIN}\n{text}\n{PEM_END}\n");
        let a = certificate("a");
        let b = certificate("b");
        for (existing, local, expected) in [
            ("", a.as_str(), a.clone()),
            (&a, &a, a.clone()),
            (&a, &b, format!("{a}{b}")),
            (&format!("{a}{b}"), &b, format!("{a}{b}")),
            ("", r#"["x"]"#, r#"["x"]"#.to_owned()),
            (r#"["x"]"#, r#"["x","y"]"#, r#"["x","y"]"#.to_owned()),
        ] {
            assert_eq!(merge_value(existing, local, Timestamp::UNIX_EPOCH), expected);
        }
    }

    #[test]
    fn authentication_configmap_drops_expired_ca() {
        let dir = tempfile::tempdir().unwrap();
        let now = Timestamp::now();
        let hour = jiff::SignedDuration::from_hours(1);
        let pki = Pki::open(dir.path(), now).unwrap();
        assert_eq!(merge_value(pki.ca_pem(), "", now + hour).trim(), pki.ca_pem().trim());
        assert_eq!(merge_value(pki.ca_pem(), "", now + hour * 24 * 365 * 50), "");
    }
}
