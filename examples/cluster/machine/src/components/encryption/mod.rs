//! Encryption of Secrets at rest, with keys that the cluster manages itself.
//!
//! Every API server reads a local EncryptionConfiguration, which initially encrypts nothing.
//! `cluster encryption` publishes each new [`Keyring`], encrypted, in a ConfigMap. Every control plane node
//! writes the keyring to its local file, and acknowledges it in the ConfigMap once its API server has loaded
//! it. A key becomes active only after all nodes can decrypt with it. Once all Secrets are rewritten, each
//! node erases the old revisions from its store's files before it acknowledges.

pub(crate) mod published;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_ctrl_informer::outage::{self, Outage};
use kube_ctrl_informer::{Source, WatchedMap, seed_for};

use super::store::local_store;
use crate::resolve::specs::EncryptionSpec;
use crate::state::keyring::{CONFIGURATION, Keyring};
use published::PublishedKeyring;

/// The poll intervals while a key change is in progress, and when idle.
const POLL_INTERVAL: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(60)];

/// Returns the encryption flags for an API server whose PKI directory is `pki`.
pub(super) fn arguments(pki: &Path) -> Vec<String> {
    let file = format!("--encryption-provider-config={}", pki.join(CONFIGURATION).display());
    vec![file, "--encryption-provider-config-reload-interval=2s".to_owned()]
}

/// Writes the EncryptionConfiguration before the API server starts.
pub(crate) fn prepare(spec: &EncryptionSpec) -> Result<(), Failure> {
    let pki = spec.data_dir.join("pki");
    if !spec.is_managed {
        let configured = spec.configured_file.as_ref().and_then(|file| file.canonicalize().ok());
        let is_in_use = configured == pki.join(CONFIGURATION).canonicalize().ok();
        return if is_in_use { Ok(()) } else { Keyring::remove_configuration(&pki) };
    }

    DirBuilder::new().recursive(true).mode(0o700).create(&pki)?;
    Keyring::read(&pki)?.write(&pki)
}

/// Fetches the keyring for a node that joins the control plane.
pub(crate) async fn fetch(spec: &EncryptionSpec, admin: &Client) -> Result<(), Failure> {
    if !spec.is_managed {
        return Ok(());
    }

    let pki = spec.data_dir.join("pki");
    let published = PublishedKeyring::get(admin).await?;
    published.map_or(Ok(()), |published| published.open(&pki)?.write(&pki))
}

/// Starts the task that keeps the local encryption keyring in sync with the keyring in the cluster's ConfigMap.
pub(crate) fn start(spec: &EncryptionSpec, admin: Client, supervisor: &TaskSupervisor) {
    if !spec.is_managed {
        return;
    }

    let pki = spec.data_dir.join("pki");
    let node = spec.node_name.clone();
    let mut embedded_store = (!spec.has_external_store)
        .then(|| EmbeddedStore { data_dir: spec.data_dir.clone(), erased_for: None });

    let source = Source::new(admin.clone(), "/api/v1/namespaces/kube-system/configmaps", seed_for(&node));
    let mut cache = WatchedMap::<ConfigMap, _>::of(
        source.fields(format!("metadata.name={}", published::NAME)),
        PublishedKeyring::from_config_map,
    );

    supervisor.spawn_until_shutdown("encryption", async move {
        let mut is_settled = true;
        let mut outage = Outage::default();

        loop {
            let published = cache.changed(Some(POLL_INTERVAL[usize::from(is_settled)])).await.values().next();
            let result = sync_keyring(published, &pki, embedded_store.as_mut(), &node, &admin).await;
            is_settled = matches!(result, Ok(true));

            match result {
                Ok(_) => outage.recovered(),
                Err(error) => outage::record_failure(&mut outage, "follow the encryption keys", &*error),
            }
        }
    });
}

/// This machine's embedded store, as opposed to an external etcd.
struct EmbeddedStore {
    data_dir: PathBuf,
    /// The keyring generation for which the store's history was erased, so that a failed acknowledgement does
    /// not repeat the erasure.
    erased_for: Option<u64>,
}

/// Reconciles the local encryption keyring with the keyring in the cluster's ConfigMap. Returns `true` if
/// nothing is left to do.
async fn sync_keyring(
    published: Option<&PublishedKeyring>,
    pki: &Path,
    embedded_store: Option<&mut EmbeddedStore>,
    node: &str,
    admin: &Client,
) -> Result<bool, Failure> {
    let local = Keyring::read(pki)?;
    let (published, local) = match published.map(|published| (published, published.open(pki))) {
        None if local.generation == 0 => return Ok(true),
        Some((published, Ok(keyring))) if keyring.generation >= local.generation => (published, keyring),
        Some((published, Err(error))) if published.generation() > local.generation => return Err(error),
        // The ConfigMap was deleted, the store was restored, or the CA was rotated. Republish the keyring,
        // because joining nodes depend on it.
        _ => return PublishedKeyring::put(admin, published, &local, pki).await.map(|()| true),
    };

    local.write(pki)?;
    if published.confirmed_by(node) == local.generation {
        return Ok(true);
    }

    let metrics = admin.request_text(http::Request::get("/metrics").body(Vec::new())?).await?;
    let is_loaded = metrics.contains(&local.digest());
    if is_loaded {
        let is_due = |store: &&mut EmbeddedStore| {
            local.is_rewritten && local.active.is_some() && store.erased_for != Some(local.generation)
        };
        if let Some(store) = embedded_store.filter(is_due) {
            local_store::erase_history(&store.data_dir).await?;
            store.erased_for = Some(local.generation);
        }

        PublishedKeyring::confirm(admin, node, local.generation).await?;
    }
    Ok(is_loaded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MachineConfig;
    use crate::host::local_node::LocalNode;

    #[test]
    fn start_replaces_only_generated_and_unused_encryption_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pki").join(CONFIGURATION);
        let other = dir.path().join("other.yaml");
        let start = |file: Option<&Path>| {
            let flag = file.map(|file| format!("encryption-provider-config={}", file.display()));
            let mut machine = MachineConfig::new(dir.path());
            machine.roles.kube_apiserver_arg.extend(flag);
            prepare(&EncryptionSpec::new(&machine, &LocalNode::detect(&machine)))
        };

        start(None).unwrap();
        start(Some(&path)).unwrap();
        let mine = std::fs::read_to_string(&path).unwrap().replace("secrets", "widgets");
        start(Some(&other)).unwrap();
        assert!(!path.exists());

        std::fs::write(&path, &mine).unwrap();
        start(Some(&path)).unwrap();
        start(Some(&other)).unwrap();
        assert!(start(None).unwrap_err().to_string().contains("move it away"));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), mine);
    }
}
