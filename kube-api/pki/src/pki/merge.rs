pub(super) mod context;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Identity;
use super::certificate::public_keys;
use super::sec1::to_sec1;

/// The existing text could not be parsed or rewritten as a kubeconfig.
#[derive(Debug, thiserror::Error)]
#[error("not a kubeconfig")]
pub struct KubeconfigError(#[source] Box<dyn std::error::Error + Send + Sync>);

/// The kubeconfig fields that merging needs. All other fields are preserved in `rest`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct KubeconfigFile {
    clusters: Option<Vec<NamedKubeconfigEntry>>,
    contexts: Option<Vec<NamedKubeconfigEntry>>,
    current_context: Option<String>,
    users: Option<Vec<NamedKubeconfigEntry>>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// A named kubeconfig entry, with its settings under a `cluster`, `context` or `user` key.
#[derive(Serialize, Deserialize)]
struct NamedKubeconfigEntry {
    name: String,
    #[serde(flatten)]
    fields: Map<String, Value>,
}

impl NamedKubeconfigEntry {
    fn text(&self, kind: &str, field: &str) -> &str {
        self.fields.get(kind).and_then(|inner| inner[field].as_str()).unwrap_or_default()
    }
}

/// Merges the cluster at the URL `server` and the user `user` into a kubeconfig (YAML, JSON or empty), and
/// makes them the current context. Returns YAML.
///
/// Other clusters and unknown fields are preserved, but comments are lost, as with `kubectl config`. An
/// existing entry for this cluster, identified by its CA, is updated in place. If a different cluster already
/// has the name, a numeric suffix is added.
///
/// # Errors
/// Returns [`KubeconfigError`] if `existing` is not a kubeconfig, in which case it should not be overwritten.
pub fn merge_kubeconfig(
    existing: &str,
    server: &str,
    ca_pem: &str,
    identity: &Identity,
    user: &str,
) -> Result<String, KubeconfigError> {
    kubeconfig_yaml(&merge_cluster(parse(existing)?, server, ca_pem, identity, user))
}

/// Updates the CA and the credentials that [`merge_kubeconfig`] put into a kubeconfig, and leaves its current context alone.
/// Converts a PKCS#8 key to SEC1. Returns `None` if they are up to date.
///
/// # Errors
/// Returns [`KubeconfigError`] if `existing` is not a kubeconfig.
pub fn renew_kubeconfig(
    existing: &str,
    server: &str,
    ca_pem: &str,
    identity: &Identity,
    user: &str,
) -> Result<Option<String>, KubeconfigError> {
    let before = parse(existing)?;
    let has = |entries: &Option<Vec<NamedKubeconfigEntry>>, kind, field, pem: &str| {
        entries.iter().flatten().any(|entry| entry.text(kind, field) == STANDARD.encode(pem))
    };
    let has_pkcs8_key = has(&before.users, "user", "client-key-data", &identity.key_pem)
        && to_sec1(&identity.key_pem) != identity.key_pem;
    if !has_pkcs8_key
        && has(&before.clusters, "cluster", "certificate-authority-data", ca_pem)
        && has(&before.users, "user", "client-certificate-data", &identity.cert_pem)
    {
        return Ok(None);
    }
    let current = before.current_context.clone();
    let mut config = merge_cluster(before, server, ca_pem, identity, user);
    config.current_context = current.or(config.current_context);
    kubeconfig_yaml(&config).map(Some)
}

/// Serializes a kubeconfig with each value on the line of its key, where scripts look for it.
pub fn kubeconfig_yaml(config: &impl Serialize) -> Result<String, KubeconfigError> {
    let mut options = serde_saphyr::SerializerOptions::default();
    options.prefer_block_scalars = false;
    serde_saphyr::to_string_with_options(config, options).map_err(|error| KubeconfigError(error.into()))
}

fn parse(existing: &str) -> Result<KubeconfigFile, KubeconfigError> {
    let file: KubeconfigFile = match existing.trim() {
        "" => KubeconfigFile::default(),
        text => kube_api_values::yaml::from_str(text).map_err(|error| KubeconfigError(error.into()))?,
    };
    file.foreign_content().map_or(Ok(file), |cause| Err(KubeconfigError(cause.into())))
}

impl KubeconfigFile {
    /// Describes why this is another kind of document. Any YAML map would parse, since all fields are optional.
    fn foreign_content(&self) -> Option<String> {
        if let Some(kind) = self.rest.get("kind") {
            return (kind != "Config" && kind != "").then(|| format!("its kind is {kind}"));
        }

        let has_entries = self.clusters.is_some() || self.contexts.is_some() || self.users.is_some();
        let is_known = |key: &&String| ["apiVersion", "preferences", "extensions"].contains(&key.as_str());
        let unknown = self.rest.keys().find(|key| !is_known(key)).filter(|_| !has_entries);
        unknown.map(|key| format!("it has the key {key:?}, and no clusters"))
    }
}

/// Returns whether a cluster entry trusts one of the CAs in `ca_pem`. Compares public keys, which a renewed
/// CA keeps.
fn has_matching_ca(entry: &NamedKubeconfigEntry, ca_pem: &str) -> bool {
    let entry_ca = entry.pem("cluster", "certificate-authority-data");
    let ours = public_keys(ca_pem);
    entry_ca == ca_pem || public_keys(&entry_ca).iter().any(|key| ours.contains(key))
}

fn merge_cluster(
    mut config: KubeconfigFile,
    server: &str,
    ca_pem: &str,
    identity: &Identity,
    user: &str,
) -> KubeconfigFile {
    let clusters = config.clusters.get_or_insert_default();
    let users = config.users.get_or_insert_default();
    let contexts = config.contexts.get_or_insert_default();
    let existing_cluster = clusters.iter().find(|entry| has_matching_ca(entry, ca_pem));
    let cluster =
        existing_cluster.map_or_else(|| unique_name("kubernetes", clusters), |entry| entry.name.clone());
    let ours = |entry: &&NamedKubeconfigEntry| {
        entry.text("context", "cluster") == cluster && is_derived_name(entry.text("context", "user"), user)
    };
    let existing_user = contexts.iter().find(ours).map(|entry| entry.text("context", "user").to_owned());
    let user = existing_user.unwrap_or_else(|| unique_name(user, users));
    let context = format!("{user}@{cluster}");

    config.upsert(EntryNames { cluster, user, context }, server, ca_pem, identity);
    config
}

struct EntryNames {
    cluster: String,
    user: String,
    context: String,
}

impl KubeconfigFile {
    /// Writes a cluster, a user and their context, which becomes the current one.
    fn upsert(&mut self, names: EntryNames, server: &str, ca_pem: &str, identity: &Identity) {
        let cluster = json!({"server": server, "certificate-authority-data": STANDARD.encode(ca_pem)});
        upsert_entry(self.clusters.get_or_insert_default(), &names.cluster, "cluster", cluster);

        let cert = STANDARD.encode(&identity.cert_pem);
        let key = STANDARD.encode(to_sec1(&identity.key_pem));
        let user = json!({"client-certificate-data": cert, "client-key-data": key});
        upsert_entry(self.users.get_or_insert_default(), &names.user, "user", user);

        let context = json!({"cluster": names.cluster, "user": names.user});
        upsert_entry(self.contexts.get_or_insert_default(), &names.context, "context", context);
        self.current_context = Some(names.context);

        for (field, value) in [("apiVersion", "v1"), ("kind", "Config")] {
            self.rest.entry(field).or_insert_with(|| value.into());
        }
    }
}

/// Returns `name` if it is unused, or else the first unused `name-N`.
fn unique_name(name: &str, entries: &[NamedKubeconfigEntry]) -> String {
    let numbered = (2..).map(|n| format!("{name}-{n}"));
    let mut names = std::iter::once(name.to_owned()).chain(numbered);
    names.find(|name| entries.iter().all(|entry| entry.name != *name)).unwrap_or_default()
}

/// Returns whether `name` is `base` with an optional numeric suffix, as produced by `unique_name`.
fn is_derived_name(name: &str, base: &str) -> bool {
    let Some(rest) = name.strip_prefix(base) else { return false };
    rest.is_empty() || rest.strip_prefix('-').is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Sets fields of the named entry, creating the entry if it does not exist.
fn upsert_entry(entries: &mut Vec<NamedKubeconfigEntry>, name: &str, kind: &str, fields: Value) {
    let at = entries.iter().position(|entry| entry.name == name).unwrap_or(entries.len());
    if at == entries.len() {
        entries.push(NamedKubeconfigEntry { name: name.to_owned(), fields: Map::new() });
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
