//! Implements `cluster encryption`. Every step leaves the cluster working, so an interrupted command can be
//! run again.

use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Secret};
use kube::api::{ListParams, PostParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::activity::Activity;
use kube_cluster_programs::client;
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

/// The operation that [`encryption`] performs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EncryptionAction {
    /// Encrypts all existing and future Secrets.
    Enable,
    /// Re-encrypts all Secrets with a new key.
    Rotate,
    /// Decrypts all Secrets, and stores them unencrypted.
    Disable,
    /// Prints the active key, and the control plane nodes that have not loaded it.
    Status,
}

/// Changes or reports the encryption of Secrets at rest.
///
/// # Errors
/// Returns an error if the cluster does not manage its own encryption keys, or a control plane node does not
/// load them.
pub async fn encryption(administrator: &ClusterAdminAccess, action: EncryptionAction) -> Result<(), Failure> {
    let mut session = EncryptionKeyUpdater::open(administrator).await?;
    let active = session.keyring.active.clone();
    match (action, active) {
        (EncryptionAction::Status, _) => {}
        (EncryptionAction::Rotate, None) => {
            return Err("encryption is off: `cluster encryption enable` turns it on".into());
        }
        (EncryptionAction::Enable, Some(key)) => session.switch_to(Some(key)).await?,
        (EncryptionAction::Enable | EncryptionAction::Rotate, _) => {
            let key = session.keyring.add()?;
            session.publish(KEY_LOAD_TIMEOUT).await?;
            session.switch_to(Some(key)).await?;
        }
        (EncryptionAction::Disable, _) => session.switch_to(None).await?,
    }

    Progress::new().say(&session.status().await?);
    Ok(())
}

struct EncryptionKeyUpdater {
    admin: Client,
    pki: PathBuf,
    keyring: Keyring,
}

impl EncryptionKeyUpdater {
    async fn open(ClusterAdminAccess { data_dir, kubeconfig }: &ClusterAdminAccess) -> Result<Self, Failure> {
        let pki = data_dir.join("pki");
        if Keyring::from_configuration(&pki).is_none() {
            let reason = "it is no control plane node, has its own --encryption-provider-config, or keeps its store in memory";
            return Err(format!(
                "the cluster in {} does not manage encryption keys: {reason}",
                data_dir.display()
            )
            .into());
        }

        let admin =
            client::from_kubeconfig(&kubeconfig.clone().unwrap_or_else(|| data_dir.join("admin.kubeconfig")))
                .await?;

        let local = Keyring::read(&pki)?;
        let newer = PublishedKeyring::get(&admin)
            .await?
            .filter(|published| published.generation() > local.generation);
        Ok(Self { keyring: newer.map_or(Ok(local), |published| published.open(&pki))?, admin, pki })
    }

    /// Activates an encryption key that all API servers have loaded, or disables encryption for `None`, and
    /// rewrites all Secrets. The previous key is kept, to decrypt etcd snapshots that contain no keys.
    async fn switch_to(&mut self, key: Option<String>) -> Result<(), Failure> {
        let previous = std::mem::replace(&mut self.keyring.active, key.clone());
        self.keyring.is_rewritten = false;
        self.publish(KEY_LOAD_TIMEOUT).await?;

        let count = self.rewrite_secrets().await?;
        Progress::new().say(&format!("{count} Secrets are rewritten"));

        if previous != key {
            self.keyring
                .keys
                .retain(|entry| [&key, &previous].iter().any(|kept| kept.as_ref() == Some(&entry.name)));
        }
        self.keyring.is_rewritten = true;
        self.publish(if key.is_some() { ERASE_TIMEOUT } else { KEY_LOAD_TIMEOUT }).await?;

        if key.is_some() {
            Progress::new().say(match DataDirState::read(self.pki.parent().unwrap_or(&self.pki))?.external_store {
                true => "their earlier versions stay in etcd's files and in backups: run `etcdctl compact` and `etcdctl defrag`",
                false => "their earlier versions are erased from the store, but not from earlier backups",
            });
        }
        Ok(())
    }

    /// Publishes the keyring, and waits until all API servers have loaded it.
    async fn publish(&mut self, timeout: Duration) -> Result<(), Failure> {
        let before = PublishedKeyring::get(&self.admin).await?;
        let deadline = Instant::now() + timeout;
        if before.as_ref().is_some_and(|before| before.generation() > self.keyring.generation) {
            return Err("another `cluster encryption` is changing the keys".into());
        }

        self.keyring.generation += 1;
        PublishedKeyring::put(&self.admin, before.as_ref(), &self.keyring, &self.pki).await?;

        let activity = Activity::start(match timeout == ERASE_TIMEOUT {
            true => "waiting for earlier versions of Secrets to be erased",
            false => "waiting for the keys to be loaded",
        });
        loop {
            match self.lagging_nodes().await? {
                None => return Ok(()),
                Some(nodes) if Instant::now() >= deadline => {
                    return Err(format!("{nodes} did not load the keys: start or remove it, and run this command again. All Secrets stay readable").into());
                }
                Some(nodes) => {
                    activity.set_detail(nodes);
                    sleep(Duration::from_millis(250)).await;
                }
            }
        }
    }

    /// Returns the comma-separated nodes whose API servers have not loaded the current keyring, or `None` if
    /// all have.
    async fn lagging_nodes(&self) -> Result<Option<String>, Failure> {
        let Some(published) = PublishedKeyring::get(&self.admin).await? else { return Ok(None) };
        let nodes = objects::all::<Node>(&self.admin).list(&ListParams::default().labels(ha::LABEL)).await?;

        // The Node of a non-HA control plane may or may not have the control plane label.
        let is_ha = self.pki.parent().map(ControlPlaneMembership::read).transpose()?.flatten().is_some();
        let names = nodes.iter().filter(|_| is_ha).map(ResourceExt::name_any);
        let lagging: Vec<_> =
            names.filter(|node| published.confirmed_by(node) != self.keyring.generation).collect();

        Ok(match lagging.is_empty() {
            true => (!published.is_confirmed()).then(|| "the API server".to_owned()),
            false => Some(lagging.join(", ")),
        })
    }

    /// Rewrites all Secrets unchanged so that they use the active key, and returns the count. Skips Secrets
    /// that were concurrently updated or deleted, which need no rewrite.
    async fn rewrite_secrets(&self) -> Result<usize, Failure> {
        let mut page = ListParams::default().limit(100);
        let mut count = 0;
        let activity = Activity::start("rewriting Secrets");

        loop {
            let secrets = objects::all::<Secret>(&self.admin).list(&page).await?;
            for secret in &secrets.items {
                activity.set_detail(format!("{count} done"));
                let namespace = secret.namespace().unwrap_or_default();
                let name = secret.name_any();
                match objects::namespaced::<Secret>(&self.admin, &namespace)
                    .replace(&name, &PostParams::default(), secret)
                    .await
                {
                    Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                    written => {
                        count += written
                            .map(|_| 1)
                            .map_err(|error| format!("Secret {namespace}/{name}: {error}"))?
                    }
                }
            }

            let Some(token) = secrets.metadata.continue_.filter(|token| !token.is_empty()) else {
                return Ok(count);
            };
            page = page.continue_token(&token);
        }
    }

    async fn status(&self) -> Result<String, Failure> {
        let Keyring { active, is_rewritten, keys, .. } = &self.keyring;
        let mut text = active.as_ref().map_or("Secrets are not encrypted".to_owned(), |key| {
            format!("Secrets are encrypted with {key}")
        });
        if !is_rewritten && !keys.is_empty() {
            text += "\nthe last change is unfinished: run its command again";
        }

        Ok(text
            + &self
                .lagging_nodes()
                .await?
                .map(|nodes| format!("\nnot loaded yet by {nodes}"))
                .unwrap_or_default())
    }
}
