//! Imports the bootstrap tokens that `cluster prepare` has made, each at most once.
//!
//! Removing their file is not enough, because configuration management may put it back. So a token is created
//! disabled, then recorded in the cluster, and then enabled. After a crash between any two steps, it is neither lost
//! nor created again once it has been valid.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_cluster_programs::json_file;
use kube_node::internal::{BootstrapToken, KeyHash};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{rbac, token_secret};
use crate::components::ha;
use crate::config::CertificateKey;
use crate::state::shared_keys::SharedKeys;
use crate::state::{fence, pki};

/// The path of the [`PreparedTokens`] in the first machine's data directory.
pub(crate) const FILE: &str = "pki/prepared-tokens.json";
/// The ConfigMap in `kube-system` whose keys are the IDs of the imported tokens.
const IMPORTED: &str = "cluster-prepared-tokens";
/// The annotation of a token's Secret until the token is enabled.
const PENDING: &str = "cluster.local/import-pending";

/// The tokens that `cluster prepare` leaves for the first machine.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PreparedTokens {
    /// The hash of the CA for which the tokens were made.
    pub(crate) ca_hash: String,
    pub(crate) expires: Timestamp,
    pub(crate) worker: PreparedToken,
    pub(crate) control_plane: Option<PreparedToken>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PreparedToken {
    pub(crate) token: String,
    /// The key that encrypts the cluster's shared keys, if the token is for control plane nodes.
    pub(crate) certificate_key: Option<String>,
}

/// Imports the data directory's prepared tokens in the background, if it has any.
pub(super) async fn start(dir: &Path, assembly: &ComponentAssembler) {
    if dir.join(FILE).exists() {
        let dir = dir.to_owned();
        assembly.reconcile_once(FILE, move |admin| import_file(dir.clone(), admin)).await;
    }
}

async fn import_file(dir: PathBuf, admin: Client) -> Result<(), Failure> {
    let path = dir.join(FILE);
    let prepared: PreparedTokens = serde_json::from_str(&kube_shared_base::text::read(&path)?)?;
    let expires = prepared.expires;

    if let Some(reason) = skip_reason(&dir, expires, Timestamp::now())? {
        tracing::warn!("{} is not imported, since {reason}: use `cluster token create`", path.display());
        return Ok(());
    }

    let ca_hash = KeyHash::of_certificate(pki::open(&dir)?.ca_pem())?;
    if ca_hash.to_string() != prepared.ca_hash {
        return Err("the tokens were prepared for another CA than pki/ca.crt".into());
    }

    // The workers' token comes last, because the other one restarts the control plane. It is imported even if the
    // other one fails.
    let importer = TokenImporter { dir, admin, expires };
    let control_plane_import = match &prepared.control_plane {
        Some(token) => importer.import(token, "prepared for control plane nodes").await,
        None => Ok(()),
    };
    importer.import(&prepared.worker, "prepared for workers").await?;
    control_plane_import?;

    json_file::remove(&path)
}

/// Returns the reason why the prepared tokens must not be imported, if there is one.
fn skip_reason(dir: &Path, expires: Timestamp, now: Timestamp) -> Result<Option<String>, Failure> {
    // The restored store may predate the import, and so not know that a token has been deleted.
    if !fence::read_epochs(dir)?.is_empty() {
        return Ok(Some("the cluster has been restored or recovered".to_owned()));
    }
    if expires <= now {
        return Ok(Some(format!("its tokens expired at {expires}")));
    }
    Ok(None)
}

struct TokenImporter {
    dir: PathBuf,
    admin: Client,
    expires: Timestamp,
}

impl TokenImporter {
    async fn import(&self, prepared: &PreparedToken, description: &str) -> Result<(), Failure> {
        let token: BootstrapToken = prepared.token.parse()?;
        self.create_once(&token, description).await?;

        // A token that is not pending was enabled earlier, and may have been deleted since.
        let name = token_secret::name(token.id());
        let secrets = objects::namespaced::<Secret>(&self.admin, "kube-system");
        let secret = secrets.get_opt(&name).await?;
        let is_pending = secret.is_some_and(|secret| secret.annotations().contains_key(PENDING));
        if !is_pending {
            return Ok(());
        }

        if let Some(key) = &prepared.certificate_key {
            self.share_keys(&key.parse()?, &name).await?;
        }

        let mut enable = json!({"metadata": {"annotations": {PENDING: null}}});
        token_secret::enable(&mut enable);
        secrets.patch(&name, &PatchParams::default(), &Patch::Merge(&enable)).await?;
        tracing::info!("imported the token {}, {description}", token.id());
        Ok(())
    }

    /// Creates the token's Secret in its disabled state and records the import, unless that is already recorded.
    async fn create_once(&self, token: &BootstrapToken, description: &str) -> Result<(), Failure> {
        let maps = objects::namespaced::<ConfigMap>(&self.admin, "kube-system");
        let imported = maps.get_opt(IMPORTED).await?;
        if imported.is_some_and(|map| map.data["data"][token.id()].is_string()) {
            return Ok(());
        }

        let mut secret = token_secret::disabled(token, Some(self.expires), Some(description.to_owned()));
        secret["metadata"]["annotations"] = json!({PENDING: "true"});
        objects::create(&objects::namespaced::<Secret>(&self.admin, "kube-system"), secret).await?;

        let record = json!({"metadata": {"name": IMPORTED}, "data": {token.id(): self.expires}});
        objects::put(&maps, record).await
    }

    /// Makes the control plane highly available, and uploads its keys for the token whose Secret is `owner`.
    async fn share_keys(&self, key: &CertificateKey, owner: &str) -> Result<(), Failure> {
        // The promotion restarts the machine and so ends this task. The next start goes on from here.
        let membership = ha::request_promotion(&self.dir, &self.admin).await?;
        if membership.shared_store.is_some() {
            rbac::allow_store_check(&self.admin).await?;
        }

        SharedKeys::read(&self.dir)?.upload(&self.admin, &membership, key, owner).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_tokens_are_not_imported_after_expiry_or_restore() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("pki")).unwrap();
        let now = Timestamp::UNIX_EPOCH;
        let reason = |expires| skip_reason(dir.path(), expires, now).unwrap();

        assert_eq!(reason(Timestamp::MAX), None);
        assert!(reason(now).unwrap().contains("expired"));

        fence::advance(dir.path(), now).unwrap();
        assert!(reason(Timestamp::MAX).unwrap().contains("restored"));
    }
}
