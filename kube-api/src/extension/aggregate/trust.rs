//! What aggregated servers have to know of this one's clients, in the ConfigMap where they look for it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use jiff::Timestamp;
use kube_api_schema::error::Result;
use kube_api_storage::reload::EVERY;
use kube_api_storage::user::User;
use serde_json::{Map, Value, json};
use tokio::sync::watch;
use x509_parser::pem::Pem;

use crate::bootstrap;
use crate::net::serve::FrontProxies;
use crate::policy::auth::RequestHeaders;
use crate::registry::{Registry, Subject};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "extension-apiserver-authentication";
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
/// How long to wait after it could not be written.
const RETRY: Duration = Duration::from_secs(1);
/// After how many looks at the authorities it is looked whether the ConfigMap is still there: about once a minute.
const ROUNDS: usize = 12;
/// For how many seconds an authority is kept that is good no more.
const LATE: i64 = 300;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Trust {
    /// The authority of clients, PEM.
    pub(crate) client_ca: String,
    /// The same where it may change.
    pub(crate) client_cas: Option<watch::Receiver<Arc<str>>>,
    /// Front proxies, whose authority may change, and what they say.
    pub(crate) proxies: Option<(FrontProxies, RequestHeaders)>,
}

impl Trust {
    /// Writes it whenever it is not there, or the authorities have changed. There is nothing to write without an authority.
    pub(crate) async fn publish(self, registry: Weak<Registry>) {
        let (mut written, mut round) = (Map::new(), 0_usize);
        loop {
            let own = self.data();
            let Some(registry) = registry.upgrade().filter(|_| !own.is_empty()) else { return };
            let is_due = own != written || round.is_multiple_of(ROUNDS);
            let outcome = if is_due { write(&registry, &own).await } else { Ok(()) };
            drop(registry);
            let pause = match outcome {
                Ok(()) => {
                    (written, round) = (own, round + 1);
                    EVERY
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to publish ConfigMap extension-apiserver-authentication");
                    (written, round) = (Map::new(), 0);
                    RETRY
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// The authority of clients as it is now.
    fn client_ca(&self) -> Arc<str> {
        self.client_cas
            .as_ref()
            .map_or_else(|| self.client_ca.as_str().into(), |now| Arc::clone(&now.borrow()))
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

async fn write(registry: &Registry, own: &Map<String, Value>) -> Result<()> {
    let Ok(kind) = registry.kind("", "v1", "configmaps") else { return Ok(()) };
    let subject = Subject::new(&kind, NAMESPACE, NAME, User::server());
    let now = registry.config.clock.now();
    bootstrap::settle(registry, &subject, |found| completed(found, own, now)).await.map(drop)
}

/// The ConfigMap with what this server says besides others.
fn completed(map: &Value, own: &Map<String, Value>, now: Timestamp) -> Value {
    let mut map = if map.is_object() {
        map.clone()
    } else {
        json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": NAME, "namespace": NAMESPACE}})
    };
    let data = kube_api_schema::object::field_mut(&mut map, "data");
    for (key, value) in own {
        let known = data.get(key).and_then(Value::as_str).unwrap_or_default();
        let all = joined(known, value.as_str().unwrap_or_default(), now);
        data.insert(key.clone(), all.into());
    }
    map
}

/// What several servers say together: certificates one after another, less those that are good no more, or a list. What a server said before
/// its authority changed stays, since others may say it still.
fn joined(known: &str, own: &str, now: Timestamp) -> String {
    if let Ok(own) = serde_json::from_str::<Vec<String>>(own) {
        let mut all: Vec<String> = serde_json::from_str(known).unwrap_or_default();
        let new: Vec<String> = own.into_iter().filter(|name| !all.contains(name)).collect();
        all.extend(new);
        return json!(all).to_string();
    }
    let mut all: Vec<&str> = Vec::new();
    let certificates = known.split_inclusive(END).chain(own.split_inclusive(END));
    // Others may write the same ones without the text that stands before each.
    for certificate in
        certificates.filter(|text| text.ends_with(END)).filter_map(|text| text.get(text.rfind(BEGIN)?..))
    {
        if !all.contains(&certificate) && !is_over(certificate, now) {
            all.push(certificate);
        }
    }
    all.iter().map(|certificate| format!("{certificate}\n")).collect()
}

fn is_over(certificate: &str, now: Timestamp) -> bool {
    let end = |pem: Pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp());
    let pem = Pem::iter_from_buffer(certificate.as_bytes()).next().and_then(std::result::Result::ok);
    pem.and_then(end).is_some_and(|end| end < now.as_second() - LATE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_pki::pki::Pki;

    #[test]
    fn what_several_servers_say_is_joined() {
        let certificate = |text: &str| format!("{BEGIN}\n{text}\n{END}\n");
        let (a, b) = (certificate("a"), certificate("b"));
        for (known, own, expected) in [
            ("", a.as_str(), a.clone()),
            (&a, &a, a.clone()),
            (&a, &b, format!("{a}{b}")),
            (&format!("{a}{b}"), &b, format!("{a}{b}")),
            ("", r#"["x"]"#, r#"["x"]"#.to_owned()),
            (r#"["x"]"#, r#"["x","y"]"#, r#"["x","y"]"#.to_owned()),
        ] {
            assert_eq!(joined(known, own, Timestamp::UNIX_EPOCH), expected);
        }
    }

    #[test]
    fn an_authority_that_is_over_goes() {
        let folder = tempfile::tempdir().unwrap();
        let (now, hour) = (Timestamp::now(), jiff::SignedDuration::from_hours(1));
        let pki = Pki::open(folder.path(), now).unwrap();
        assert_eq!(joined(pki.ca_pem(), "", now + hour).trim(), pki.ca_pem().trim());
        assert_eq!(joined(pki.ca_pem(), "", now + hour * 24 * 365 * 50), "");
    }
}
