//! Merges a cluster and its credentials into an existing kubeconfig, and preserves everything else in it.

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
    let clusters = before.clusters.as_deref().unwrap_or_default();
    let users = before.users.as_deref().unwrap_or_default();

    let has_ca = contains_pem(clusters, "cluster", "certificate-authority-data", ca_pem);
    let has_certificate = contains_pem(users, "user", "client-certificate-data", &identity.cert_pem);
    let has_pkcs8_key = contains_pem(users, "user", "client-key-data", &identity.key_pem)
        && to_sec1(&identity.key_pem) != identity.key_pem;
    if has_ca && has_certificate && !has_pkcs8_key {
        return Ok(None);
    }

    // Merging selects this cluster's context, so the user's choice is restored.
    let current = before.current_context.clone();
    let mut config = merge_cluster(before, server, ca_pem, identity, user);
    config.current_context = current.or(config.current_context);
    kubeconfig_yaml(&config).map(Some)
}

/// Whether one of the entries has `pem` as the inline data in `field`.
fn contains_pem(entries: &[NamedKubeconfigEntry], kind: &str, field: &str, pem: &str) -> bool {
    let encoded = STANDARD.encode(pem);
    entries.iter().any(|entry| entry.text(kind, field) == encoded)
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
    file.check_kind().map_err(|error| KubeconfigError(error.into()))?;
    Ok(file)
}

/// The reason why a well-formed document is not taken for a kubeconfig.
#[derive(Debug, thiserror::Error)]
enum ForeignDocument {
    #[error("its kind is {0}")]
    Kind(Value),
    #[error("it has the key {0:?}, and no clusters")]
    UnknownKey(String),
}

impl KubeconfigFile {
    /// Rejects another kind of document. Any YAML map would parse, since all fields are optional.
    fn check_kind(&self) -> Result<(), ForeignDocument> {
        if let Some(kind) = self.rest.get("kind") {
            if kind != "Config" && kind != "" {
                return Err(ForeignDocument::Kind(kind.clone()));
            }
            return Ok(());
        }

        if self.clusters.is_some() || self.contexts.is_some() || self.users.is_some() {
            return Ok(());
        }
        for key in self.rest.keys() {
            if !matches!(key.as_str(), "apiVersion" | "preferences" | "extensions") {
                return Err(ForeignDocument::UnknownKey(key.clone()));
            }
        }
        Ok(())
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

    let cluster = match clusters.iter().find(|entry| has_matching_ca(entry, ca_pem)) {
        Some(entry) => entry.name.clone(),
        None => unique_name("kubernetes", clusters),
    };

    // An earlier merge may have added a suffix to the user's name. The cluster's contexts tell which.
    let existing_user = contexts
        .iter()
        .filter(|entry| entry.text("context", "cluster") == cluster)
        .map(|entry| entry.text("context", "user"))
        .find(|name| is_derived_name(name, user));
    let user = match existing_user {
        Some(name) => name.to_owned(),
        None => unique_name(user, users),
    };
    let context = format!("{user}@{cluster}");

    config.upsert(EntryNames { cluster, user, context }, server, ca_pem, identity);
    config
}

/// The names of the three entries that give a user access to a cluster.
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

        self.rest.entry("apiVersion").or_insert_with(|| "v1".into());
        self.rest.entry("kind").or_insert_with(|| "Config".into());
    }
}

/// Returns `name` if it is unused, or else the first unused `name-N`.
fn unique_name(name: &str, entries: &[NamedKubeconfigEntry]) -> String {
    let mut candidate = name.to_owned();
    let mut number = 1;
    while entries.iter().any(|entry| entry.name == candidate) {
        number += 1;
        candidate = format!("{name}-{number}");
    }
    candidate
}

/// Returns whether `name` is `base` with an optional numeric suffix, as produced by `unique_name`.
fn is_derived_name(name: &str, base: &str) -> bool {
    let Some(rest) = name.strip_prefix(base) else { return false };
    rest.is_empty() || rest.strip_prefix('-').is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Sets fields of the named entry, creating the entry if it does not exist.
fn upsert_entry(entries: &mut Vec<NamedKubeconfigEntry>, name: &str, kind: &str, fields: Value) {
    let entry = match entries.iter().position(|entry| entry.name == name) {
        Some(index) => &mut entries[index],
        None => entries.push_mut(NamedKubeconfigEntry { name: name.to_owned(), fields: Map::new() }),
    };

    // Other settings of the entry, such as a context's namespace, are kept.
    let inner = entry.fields.entry(kind).or_insert_with(|| json!({}));
    match (inner, fields) {
        (Value::Object(inner), Value::Object(fields)) => inner.extend(fields),
        (inner, fields) => *inner = fields,
    }
}
