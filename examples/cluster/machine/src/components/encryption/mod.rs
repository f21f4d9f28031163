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

/// The poll interval while a key change is in progress.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the encryption flags for an API server whose PKI directory is `pki`.
pub(super) fn arguments(pki: &Path) -> Vec<String> {
    let file = format!("--encryption-provider-config={}", pki.join(CONFIGURATION).display());
    vec![file, "--encryption-provider-config-reload-interval=2s".to_owned()]
}

/// Writes the EncryptionConfiguration before the API server starts.
pub(crate) fn prepare(spec: &EncryptionSpec) -> Result<(), Failure> {
    let pki = spec.data_dir.join("pki");
    if !spec.is_managed {
        // The user's own flag may name the generated file, which must then stay.
        let configured = spec.configured_file.as_ref().and_then(|file| file.canonicalize().ok());
        let generated = pki.join(CONFIGURATION).canonicalize().ok();
        if configured != generated {
            Keyring::remove_configuration(&pki)?;
        }
        return Ok(());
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
    if let Some(published) = PublishedKeyring::get(admin).await? {
        published.open(&pki)?.write(&pki)?;
    }
    Ok(())
}

/// Starts the task that keeps the local encryption keyring in sync with the keyring in the cluster's ConfigMap.
pub(crate) fn start(spec: &EncryptionSpec, admin: Client, supervisor: &TaskSupervisor) {
    if !spec.is_managed {
        return;
    }

    let node = spec.node_name.clone();
    let source = Source::new(admin.clone(), "/api/v1/namespaces/kube-system/configmaps", seed_for(&node))
        .fields(format!("metadata.name={}", published::NAME));
    let cache = WatchedMap::<ConfigMap, _>::of(source, PublishedKeyring::from_config_map);

    let follower = KeyringFollower {
        admin,
        node,
        data_dir: spec.data_dir.clone(),
        pki: spec.data_dir.join("pki"),
        has_external_store: spec.has_external_store,
        erased_for: None,
    };
    supervisor.spawn_until_shutdown("encryption", follower.run(cache));
}

/// Reconciles the local encryption keyring with the keyring in the cluster's ConfigMap.
struct KeyringFollower {
    admin: Client,
    node: String,
    data_dir: PathBuf,
    pki: PathBuf,
    has_external_store: bool,
    /// The keyring generation for which the store's history was erased, so that a failed acknowledgement does
    /// not repeat the erasure.
    erased_for: Option<u64>,
}

impl KeyringFollower {
    async fn run(mut self, mut cache: WatchedMap<ConfigMap, PublishedKeyring>) {
        let mut is_settled = true;
        let mut outage = Outage::default();

        loop {
            let interval = if is_settled { IDLE_POLL_INTERVAL } else { BUSY_POLL_INTERVAL };
            let published = cache.changed(Some(interval)).await.values().next();

            let result = self.sync(published).await;
            is_settled = matches!(result, Ok(true));
            match result {
                Ok(_) => outage.recovered(),
                Err(error) => outage::record_failure(&mut outage, "follow the encryption keys", &*error),
            }
        }
    }

    /// Adopts the published keyring, unless the local one is newer. Returns `true` if nothing is left to do.
    async fn sync(&mut self, published: Option<&PublishedKeyring>) -> Result<bool, Failure> {
        let local = Keyring::read(&self.pki)?;
        let Some(published) = published else {
            // The ConfigMap was deleted or the store was restored. Republish the keyring, because joining nodes
            // depend on it.
            if local.generation > 0 {
                PublishedKeyring::put(&self.admin, None, &local, &self.pki).await?;
            }
            return Ok(true);
        };

        let Some(keyring) = self.adoptable(published, &local)? else {
            PublishedKeyring::put(&self.admin, Some(published), &local, &self.pki).await?;
            return Ok(true);
        };

        keyring.write(&self.pki)?;
        if published.confirmed_by(&self.node) == keyring.generation {
            return Ok(true);
        }

        // The API server shows the digest of the configuration that it has loaded in its metrics.
        let request = http::Request::get("/metrics").body(Vec::new())?;
        let metrics = self.admin.request_text(request).await?;
        if !metrics.contains(&keyring.digest()) {
            return Ok(false);
        }

        self.erase_history_if_due(&keyring).await?;
        PublishedKeyring::confirm(&self.admin, &self.node, keyring.generation).await?;
        Ok(true)
    }

    /// Decrypts the published keyring. Returns `None` if the local one is to replace it.
    fn adoptable(&self, published: &PublishedKeyring, local: &Keyring) -> Result<Option<Keyring>, Failure> {
        match published.open(&self.pki) {
            // The published keyring is outdated after a restore.
            Ok(keyring) if keyring.generation < local.generation => Ok(None),
            Ok(keyring) => Ok(Some(keyring)),
            // A newer keyring may have keys that this node lacks, so it must not be overwritten.
            Err(error) if published.generation() > local.generation => Err(error),
            // The published keyring is unreadable after a rotation of the CA.
            Err(error) => {
                tracing::debug!(%error, "failed to open the published encryption keys, replacing them");
                Ok(None)
            }
        }
    }

    /// Erases the old revisions from the embedded store, once all Secrets are rewritten with the active key.
    async fn erase_history_if_due(&mut self, keyring: &Keyring) -> Result<(), Failure> {
        let is_encrypted = keyring.is_rewritten && keyring.active.is_some();
        if is_encrypted && !self.has_external_store && self.erased_for != Some(keyring.generation) {
            local_store::erase_history(&self.data_dir).await?;
            self.erased_for = Some(keyring.generation);
        }
        Ok(())
    }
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
