//! Adds a cluster to a kubeconfig under a given context name, and removes it again.

use std::hash::{DefaultHasher, Hash, Hasher};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{EntryNames, KubeconfigError, NamedKubeconfigEntry, kubeconfig_yaml, parse, unique_name};
use crate::pki::certificate::{pem_blocks, public_keys};
use crate::pki::{Identity, is_signed_by};

/// The number of hexadecimal digits of the CA's hash that follow an entry's name.
const NAME_SUFFIX_DIGITS: usize = 6;

/// A kubeconfig lacks one of the entries that a context needs.
#[derive(Debug, thiserror::Error)]
#[error("no cluster or no user")]
struct MissingEntry;

/// A cluster and a user with inline credentials. The CA identifies their entries in other kubeconfigs.
#[derive(Debug)]
pub struct KubeconfigContext {
    server: String,
    ca_pem: String,
    identity: Identity,
    has_exact_names: bool,
}

impl KubeconfigContext {
    /// Reads the first cluster and the first user of a kubeconfig.
    pub fn parse(text: &str) -> Result<Self, KubeconfigError> {
        let config = parse(text)?;
        let (Some([cluster, ..]), Some([user, ..])) = (config.clusters.as_deref(), config.users.as_deref())
        else {
            return Err(KubeconfigError(MissingEntry.into()));
        };

        Ok(Self {
            server: cluster.text("cluster", "server").to_owned(),
            ca_pem: cluster.pem("cluster", "certificate-authority-data"),
            identity: Identity {
                cert_pem: user.pem("user", "client-certificate-data"),
                key_pem: user.pem("user", "client-key-data"),
            },
            has_exact_names: false,
        })
    }

    /// Names the entries for the cluster and the user like the context, as kind does, unless those names are taken.
    #[must_use]
    pub fn with_exact_names(self) -> Self {
        Self { has_exact_names: true, ..self }
    }

    /// Returns the names of a kubeconfig's contexts that lead to a cluster with this CA.
    pub fn contexts_in(&self, existing: &str) -> Result<Vec<String>, KubeconfigError> {
        let config = parse(existing)?;
        let clusters = config.clusters.as_deref().unwrap_or_default();
        let own_clusters: Vec<&str> = clusters
            .iter()
            .filter(|cluster| self.owns_cluster(cluster))
            .map(|cluster| cluster.name.as_str())
            .collect();

        let contexts = config.contexts.as_deref().unwrap_or_default();
        let names = contexts
            .iter()
            .filter(|context| own_clusters.contains(&context.text("context", "cluster")))
            .map(|context| context.name.clone())
            .collect();
        Ok(names)
    }

    /// Returns whether a kubeconfig has a context called `name`.
    pub fn exists_in(existing: &str, name: &str) -> Result<bool, KubeconfigError> {
        Ok(parse(existing)?.contexts.iter().flatten().any(|context| context.name == name))
    }

    /// Adds or updates the context `name`, and makes it the current one. Returns `None` if it is another cluster's.
    pub fn add_to(&self, existing: &str, name: &str) -> Result<Option<String>, KubeconfigError> {
        let mut config = parse(existing)?;
        let clusters = config.clusters.as_deref().unwrap_or_default();
        let users = config.users.as_deref().unwrap_or_default();
        let context = config.contexts.iter().flatten().find(|context| context.name == name);

        // An existing context is updated only if it already leads to this cluster.
        let mut own_clusters = clusters.iter().filter(|cluster| self.owns_cluster(cluster));
        let cluster = match context {
            Some(context) => own_clusters.find(|cluster| cluster.name == context.text("context", "cluster")),
            None => own_clusters.next(),
        };
        if context.is_some() && cluster.is_none() {
            return Ok(None);
        }

        let entry_name = self.entry_name(name);
        let user = users.iter().find(|user| user.name == entry_name && self.owns_user(user));
        let names = EntryNames {
            cluster: cluster.map_or_else(|| unique_name(&entry_name, clusters), |entry| entry.name.clone()),
            user: user.map_or_else(|| unique_name(&entry_name, users), |entry| entry.name.clone()),
            context: name.to_owned(),
        };

        config.upsert(names, &self.server, &self.ca_pem, &self.identity);
        kubeconfig_yaml(&config).map(Some)
    }

    /// Removes the clusters with this CA, their contexts, and the users that it has signed unless another context
    /// uses them. Returns `None` if there are no such entries.
    pub fn remove_from(&self, existing: &str) -> Result<Option<String>, KubeconfigError> {
        let mut config = parse(existing)?;

        let clusters = remove_entries(&mut config.clusters, |cluster| self.owns_cluster(cluster));
        let contexts = remove_entries(&mut config.contexts, |context| {
            clusters.iter().any(|cluster| cluster == context.text("context", "cluster"))
        });
        let users = remove_entries(&mut config.users, |user| {
            let mut contexts = config.contexts.iter().flatten();
            self.owns_user(user) && contexts.all(|context| context.text("context", "user") != user.name)
        });
        if clusters.is_empty() && users.is_empty() {
            return Ok(None);
        }

        let current_context = config.current_context.get_or_insert_default();
        if contexts.contains(current_context) {
            current_context.clear();
        }
        kubeconfig_yaml(&config).map(Some)
    }

    /// Names the cluster and the user. kubectl merges the files of `KUBECONFIG` by name, so a plain name could
    /// redirect a context of another file to this cluster.
    fn entry_name(&self, context: &str) -> String {
        if self.has_exact_names {
            return context.to_owned();
        }

        let mut hasher = DefaultHasher::new();
        public_keys(&self.ca_pem).hash(&mut hasher);
        let hash = format!("{:016x}", hasher.finish());
        format!("{context}-{}", &hash[..NAME_SUFFIX_DIGITS])
    }

    /// Whether an entry trusts only this cluster's CAs. One that also trusts a foreign CA may be another cluster's.
    fn owns_cluster(&self, cluster: &NamedKubeconfigEntry) -> bool {
        let ours = public_keys(&self.ca_pem);
        let trusted = public_keys(&cluster.pem("cluster", "certificate-authority-data"));
        !trusted.is_empty() && trusted.iter().all(|key| ours.contains(key))
    }

    fn owns_user(&self, user: &NamedKubeconfigEntry) -> bool {
        let certificate = user.pem("user", "client-certificate-data");
        pem_blocks(&self.ca_pem).iter().any(|ca| is_signed_by(&certificate, ca))
    }
}

impl NamedKubeconfigEntry {
    /// Decodes the inline data in `field`. Data that is absent or malformed reads as empty.
    pub(super) fn pem(&self, kind: &str, field: &str) -> String {
        let bytes = STANDARD.decode(self.text(kind, field)).unwrap_or_default();
        String::from_utf8_lossy_owned(bytes)
    }
}

/// Removes the matching entries, and returns their names.
fn remove_entries(
    entries: &mut Option<Vec<NamedKubeconfigEntry>>,
    matches: impl Fn(&NamedKubeconfigEntry) -> bool,
) -> Vec<String> {
    entries.get_or_insert_default().extract_if(.., |entry| matches(entry)).map(|entry| entry.name).collect()
}
