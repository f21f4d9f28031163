//! Implements `cluster encryption`. Every step leaves the cluster working, so an interrupted command can be
//! run again.

use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Secret};
use kube::api::{ListParams, PostParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::client;
use kube_cluster_programs::failure::{Error, ErrorKind};
use kube_cluster_programs::progress::Progress;
use tokio::time::{Instant, sleep};

use super::ClusterAdminAccess;
use crate::components::encryption::published::PublishedKeyring;
use crate::components::ha;
use crate::state::history::DataDirState;
use crate::state::keyring::Keyring;
use crate::state::membership::ControlPlaneMembership;

/// The timeout for all API servers to load new encryption keys.
const KEY_LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for all API servers to erase old revisions of Secrets, which rewrites each store's files.
const ERASE_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SECRETS_PER_PAGE: u32 = 100;

/// The state of the encryption of Secrets at rest.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncryptionStatus {
    /// The name of the key that encrypts Secrets, or `None` if encryption is off.
    pub active_key: Option<String>,
    /// Whether the last change was interrupted, and has to be repeated.
    pub is_unfinished: bool,
    /// The control plane nodes that have not loaded the keys, or `the API server` if there is only one.
    pub not_loaded_by: Vec<String>,
}

/// Each of these methods fails if the cluster does not manage its own encryption keys. A change also fails if a control
/// plane node does not load them, and can then be repeated.
impl ClusterAdminAccess {
    /// Returns the state of the encryption of Secrets.
    pub async fn encryption_status(&self) -> Result<EncryptionStatus, Error> {
        Ok(EncryptionKeyUpdater::open(self, Progress::logged()).await?.status().await?)
    }

    /// Encrypts all existing and future Secrets.
    pub async fn enable_encryption(&self) -> Result<EncryptionStatus, Error> {
        Ok(change_encryption(self, EncryptionChange::Enable, Progress::logged()).await?)
    }

    /// Encrypts all Secrets again, with a new key.
    pub async fn rotate_encryption_key(&self) -> Result<EncryptionStatus, Error> {
        Ok(change_encryption(self, EncryptionChange::Rotate, Progress::logged()).await?)
    }

    /// Decrypts all Secrets, and stores them unencrypted.
    pub async fn disable_encryption(&self) -> Result<EncryptionStatus, Error> {
        Ok(change_encryption(self, EncryptionChange::Disable, Progress::logged()).await?)
    }
}

/// The change that [`change_encryption`] makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EncryptionChange {
    /// Encrypts all existing and future Secrets.
    Enable,
    /// Re-encrypts all Secrets with a new key.
    Rotate,
    /// Decrypts all Secrets, and stores them unencrypted.
    Disable,
}

/// Changes the encryption of Secrets at rest, and reports each step to `progress`.
pub async fn change_encryption(
    administrator: &ClusterAdminAccess,
    change: EncryptionChange,
    progress: Progress,
) -> Result<EncryptionStatus, Failure> {
    let mut updater = EncryptionKeyUpdater::open(administrator, progress).await?;
    let active = updater.keyring.active.clone();
    match (change, active) {
        (EncryptionChange::Rotate, None) => {
            return Err(
                ErrorKind::Refused.because("encryption is off: `cluster encryption enable` turns it on")
            );
        }
        // An earlier run may have been interrupted before it had rewritten all Secrets.
        (EncryptionChange::Enable, Some(key)) => updater.switch_to(Some(key)).await?,
        (EncryptionChange::Enable | EncryptionChange::Rotate, _) => {
            // Every API server must be able to decrypt with the new key before any of them encrypts with it.
            let key = updater.keyring.add()?;
            updater.publish(WaitFor::KeysLoaded).await?;
            updater.switch_to(Some(key)).await?;
        }
        (EncryptionChange::Disable, _) => updater.switch_to(None).await?,
    }
    updater.status().await
}

/// A reason why the keys cannot be read or changed.
#[derive(Debug, thiserror::Error)]
enum KeyUpdateError {
    #[error(
        "the cluster in {} does not manage encryption keys: it is no control plane node, has its own \
         --encryption-provider-config, or keeps its store in memory",
        .data_dir.display()
    )]
    Unmanaged { data_dir: PathBuf },
    #[error("another `cluster encryption` is changing the keys")]
    ConcurrentChange,
    #[error(
        "{nodes} did not load the keys: start or remove it, and run this command again. All Secrets stay readable"
    )]
    NotLoaded { nodes: String },
}

/// The work that each API server does before it confirms a published keyring.
#[derive(Clone, Copy)]
enum WaitFor {
    KeysLoaded,
    HistoryErased,
}

impl WaitFor {
    fn timeout(self) -> Duration {
        match self {
            Self::KeysLoaded => KEY_LOAD_TIMEOUT,
            Self::HistoryErased => ERASE_TIMEOUT,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::KeysLoaded => "waiting for the keys to be loaded",
            Self::HistoryErased => "waiting for earlier versions of Secrets to be erased",
        }
    }
}

/// Edits the cluster's keyring, and publishes each version to the API servers.
struct EncryptionKeyUpdater {
    admin: Client,
    data_dir: PathBuf,
    pki: PathBuf,
    keyring: Keyring,
    progress: Progress,
}

impl EncryptionKeyUpdater {
    async fn open(access: &ClusterAdminAccess, progress: Progress) -> Result<Self, Failure> {
        let data_dir = access.data_dir.clone();
        let pki = data_dir.join("pki");
        if Keyring::from_configuration(&pki).is_none() {
            return Err(KeyUpdateError::Unmanaged { data_dir }.into());
        }

        let admin = client::from_kubeconfig(&access.kubeconfig_path()).await?;

        // This machine may not have loaded the last published version yet.
        let mut keyring = Keyring::read(&pki)?;
        if let Some(published) = PublishedKeyring::get(&admin).await?
            && published.generation() > keyring.generation
        {
            keyring = published.open(&pki)?;
        }
        Ok(Self { admin, data_dir, pki, keyring, progress })
    }

    /// Activates an encryption key that all API servers have loaded, or disables encryption for `None`, and
    /// rewrites all Secrets. The previous key is kept, to decrypt etcd snapshots that contain no keys.
    async fn switch_to(&mut self, key: Option<String>) -> Result<(), Failure> {
        let previous = std::mem::replace(&mut self.keyring.active, key.clone());
        self.keyring.is_rewritten = false;
        self.publish(WaitFor::KeysLoaded).await?;

        let count = self.rewrite_secrets().await?;
        self.progress.say(&format!("{count} Secrets are rewritten"));

        // A repeated run does not know which key came before, so it keeps them all.
        if previous != key {
            let kept = [key.as_ref(), previous.as_ref()];
            self.keyring.keys.retain(|entry| kept.contains(&Some(&entry.name)));
        }
        self.keyring.is_rewritten = true;
        if key.is_none() {
            return self.publish(WaitFor::KeysLoaded).await;
        }

        self.publish(WaitFor::HistoryErased).await?;
        let note = if DataDirState::read(&self.data_dir)?.external_store {
            "their earlier versions stay in etcd's files and in backups: run `etcdctl compact` and `etcdctl defrag`"
        } else {
            "their earlier versions are erased from the store, but not from earlier backups"
        };
        self.progress.say(note);
        Ok(())
    }

    /// Publishes the keyring, and waits until all API servers have confirmed it.
    async fn publish(&mut self, wait_for: WaitFor) -> Result<(), Failure> {
        let before = PublishedKeyring::get(&self.admin).await?;
        let deadline = Instant::now() + wait_for.timeout();
        if before.as_ref().is_some_and(|before| before.generation() > self.keyring.generation) {
            return Err(KeyUpdateError::ConcurrentChange.into());
        }

        self.keyring.generation += 1;
        PublishedKeyring::put(&self.admin, before.as_ref(), &self.keyring, &self.pki).await?;

        let activity = self.progress.activity(wait_for.description());
        loop {
            let nodes = self.lagging_nodes().await?.join(", ");
            if nodes.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(KeyUpdateError::NotLoaded { nodes }.into());
            }

            activity.set_detail(nodes);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the nodes whose API servers have not loaded the current keyring.
    async fn lagging_nodes(&self) -> Result<Vec<String>, Failure> {
        let Some(published) = PublishedKeyring::get(&self.admin).await? else { return Ok(Vec::new()) };
        let nodes = objects::all::<Node>(&self.admin).list(&ListParams::default().labels(ha::LABEL)).await?;

        // The Node of a non-HA control plane may or may not have the control plane label.
        let is_ha = ControlPlaneMembership::read(&self.data_dir)?.is_some();
        if is_ha {
            let lagging: Vec<_> = nodes
                .iter()
                .map(ResourceExt::name_any)
                .filter(|node| published.confirmed_by(node) != self.keyring.generation)
                .collect();
            if !lagging.is_empty() {
                return Ok(lagging);
            }
        }

        if published.is_confirmed() { Ok(Vec::new()) } else { Ok(vec!["the API server".to_owned()]) }
    }

    /// Rewrites all Secrets unchanged so that they use the active key, and returns the count.
    async fn rewrite_secrets(&self) -> Result<usize, Failure> {
        let mut page = ListParams::default().limit(SECRETS_PER_PAGE);
        let mut count = 0;
        let activity = self.progress.activity("rewriting Secrets");

        loop {
            let secrets = objects::all::<Secret>(&self.admin).list(&page).await?;
            for secret in &secrets.items {
                activity.set_detail(format!("{count} done"));
                let namespace = secret.namespace().unwrap_or_default();
                let name = secret.name_any();

                let api = objects::namespaced::<Secret>(&self.admin, &namespace);
                match api.replace(&name, &PostParams::default(), secret).await {
                    Ok(_) => count += 1,
                    // A Secret that was deleted or updated in the meantime needs no rewrite.
                    Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                    Err(error) => return Err(format!("Secret {namespace}/{name}: {error}").into()),
                }
            }

            let Some(token) = secrets.metadata.continue_.filter(|token| !token.is_empty()) else {
                return Ok(count);
            };
            page = page.continue_token(&token);
        }
    }

    async fn status(&self) -> Result<EncryptionStatus, Failure> {
        let Keyring { active, is_rewritten, keys, .. } = &self.keyring;
        Ok(EncryptionStatus {
            active_key: active.clone(),
            is_unfinished: !is_rewritten && !keys.is_empty(),
            not_loaded_by: self.lagging_nodes().await?,
        })
    }
}
