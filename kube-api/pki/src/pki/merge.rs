use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Identity;
use super::certificate::public_keys;

/// Why a text takes no further cluster.
#[derive(Debug, thiserror::Error)]
#[error("not a kubeconfig")]
pub struct KubeconfigError(#[source] Box<dyn std::error::Error + Send + Sync>);

/// A kubeconfig, as far as it matters here.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Config {
    clusters: Option<Vec<Entry>>,
    contexts: Option<Vec<Entry>>,
    current_context: Option<String>,
    users: Option<Vec<Entry>>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// A cluster, context or user: its name beside a field that is called as what it is.
#[derive(Serialize, Deserialize)]
struct Entry {
    name: String,
    #[serde(flatten)]
    fields: Map<String, Value>,
}

impl Entry {
    fn text(&self, kind: &str, field: &str) -> &str {
        self.fields.get(kind).and_then(|inner| inner[field].as_str()).unwrap_or_default()
    }
}

/// Puts the cluster at `server` (a URL) into a kubeconfig (YAML or JSON; empty for none yet), with the user `user`, and makes it the
/// current one. Answers YAML.
///
/// All else stays, other clusters and unknown fields included; comments go, as they do when `kubectl config` writes. A cluster that is
/// in there already, which its CA tells, is brought up to date in its place. If another one has its name, it gets a number.
///
/// # Errors
/// [`KubeconfigError`] for a text that is something else, and better left alone.
pub fn merge_kubeconfig(
    existing: &str,
    server: &str,
    ca_pem: &str,
    identity: &Identity,
    user: &str,
) -> Result<String, KubeconfigError> {
    serde_saphyr::to_string(&merged(parse(existing)?, server, ca_pem, identity, user))
        .map_err(|error| KubeconfigError(error.into()))
}

/// Updates the CA and the credentials that [`merge_kubeconfig`] put into a kubeconfig, and leaves its current context alone.
/// Returns `None` if they are up to date.
///
/// # Errors
/// [`KubeconfigError`] for a text that is something else.
pub fn renew_kubeconfig(
    existing: &str,
    server: &str,
    ca_pem: &str,
    identity: &Identity,
    user: &str,
) -> Result<Option<String>, KubeconfigError> {
    let before = parse(existing)?;
    let has = |entries: &Option<Vec<Entry>>, kind, field, pem: &str| {
        entries.iter().flatten().any(|entry| entry.text(kind, field) == STANDARD.encode(pem))
    };
    if has(&before.clusters, "cluster", "certificate-authority-data", ca_pem)
        && has(&before.users, "user", "client-certificate-data", &identity.cert_pem)
    {
        return Ok(None);
    }
    let current = before.current_context.clone();
    let mut config = merged(before, server, ca_pem, identity, user);
    config.current_context = current.or(config.current_context);
    serde_saphyr::to_string(&config).map(Some).map_err(|error| KubeconfigError(error.into()))
}

fn parse(existing: &str) -> Result<Config, KubeconfigError> {
    match existing.trim() {
        "" => Ok(Config::default()),
        text => kube_api_compat::yaml::from_str(text).map_err(|error| KubeconfigError(error.into())),
    }
}

/// Whether a cluster's entry trusts one of these CAs. A CA that was renewed has the same key.
fn shares_a_ca(entry: &Entry, ca_pem: &str) -> bool {
    let known = STANDARD.decode(entry.text("cluster", "certificate-authority-data")).unwrap_or_default();
    let (known, ours) = (String::from_utf8_lossy(&known), public_keys(ca_pem));
    known == ca_pem || public_keys(&known).iter().any(|key| ours.contains(key))
}

fn merged(mut config: Config, server: &str, ca_pem: &str, identity: &Identity, user: &str) -> Config {
    let authority = STANDARD.encode(ca_pem);
    let (clusters, users) = (config.clusters.get_or_insert_default(), config.users.get_or_insert_default());
    let contexts = config.contexts.get_or_insert_default();
    let same = clusters.iter().find(|entry| shares_a_ca(entry, ca_pem));
    let cluster = same.map_or_else(|| free("kubernetes", clusters), |entry| entry.name.clone());
    let ours = |entry: &&Entry| {
        entry.text("context", "cluster") == cluster && is_free_for(entry.text("context", "user"), user)
    };
    let known = contexts.iter().find(ours).map(|entry| entry.text("context", "user").to_owned());
    let user = known.unwrap_or_else(|| free(user, users));
    let context = format!("{user}@{cluster}");
    put(clusters, &cluster, "cluster", json!({"server": server, "certificate-authority-data": authority}));
    let (cert, key) = (STANDARD.encode(&identity.cert_pem), STANDARD.encode(&identity.key_pem));
    put(users, &user, "user", json!({"client-certificate-data": cert, "client-key-data": key}));
    put(contexts, &context, "context", json!({"cluster": cluster, "user": user}));
    config.current_context = Some(context);
    for (field, value) in [("apiVersion", "v1"), ("kind", "Config")] {
        config.rest.entry(field).or_insert_with(|| value.into());
    }
    config
}

/// The name, or the first with a number that nobody has.
fn free(name: &str, entries: &[Entry]) -> String {
    let numbered = (2..).map(|n| format!("{name}-{n}"));
    let mut names = std::iter::once(name.to_owned()).chain(numbered);
    names.find(|name| entries.iter().all(|entry| entry.name != *name)).unwrap_or_default()
}

/// Whether `free` may have answered `name` when `wanted` was asked for.
fn is_free_for(name: &str, wanted: &str) -> bool {
    let Some(rest) = name.strip_prefix(wanted) else { return false };
    rest.is_empty() || rest.strip_prefix('-').is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Sets fields of an entry, which is made if there is none of that name.
fn put(entries: &mut Vec<Entry>, name: &str, kind: &str, fields: Value) {
    let at = entries.iter().position(|entry| entry.name == name).unwrap_or(entries.len());
    if at == entries.len() {
        entries.push(Entry { name: name.to_owned(), fields: Map::new() });
    }
    let Some(inner) = entries.get_mut(at).map(|entry| entry.fields.entry(kind).or_insert_with(|| json!({})))
    else {
        return;
    };
    match (inner, fields) {
        (Value::Object(inner), Value::Object(fields)) => inner.extend(fields),
        (inner, fields) => *inner = fields,
    }
}
