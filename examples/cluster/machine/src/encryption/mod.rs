//! Encryption of Secrets at rest, with keys that the cluster keeps itself.
//!
//! Every API server reads a file of its machine, which at first encrypts nothing. `cluster encryption` publishes each new
//! [`Keyring`], sealed, in a ConfigMap; every machine of the control plane writes it to its file, and confirms there when its
//! server has loaded it. A key encrypts only after all can decrypt with it. Once all Secrets are rewritten, each machine erases the
//! earlier versions from its store's files before it confirms.

pub(crate) mod keyring;
pub(crate) mod published;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{json_file, reach};
use kube_ctrl_informer::{Known, Source, seed_for};

use crate::maintenance::store;
use crate::{MachineConfig, Store};
use keyring::{CONFIGURATION, Keyring};
use kube_cluster_compose::Supervisor;
use published::Published;

/// Between two looks while something is under way, and otherwise.
const POLL_INTERVAL: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(60)];

fn is_managed(machine: &MachineConfig) -> bool {
    !machine.roles.has_encryption() && machine.control_plane.store != Store::Memory
}

/// What an API server is told that finds the cluster's certificates in `pki`.
pub(super) fn arguments(machine: &MachineConfig, pki: &Path) -> Vec<String> {
    let file = format!("--encryption-provider-config={}", pki.join(CONFIGURATION).display());
    if is_managed(machine) {
        vec![file, "--encryption-provider-config-reload-interval=2s".to_owned()]
    } else {
        Vec::new()
    }
}

/// Writes the file, before the API server starts.
pub(super) fn prepare(machine: &MachineConfig) -> Result<(), Failure> {
    let pki = machine.data_dir.join("pki");
    if !is_managed(machine) {
        return json_file::remove(&pki.join(CONFIGURATION));
    }
    DirBuilder::new().recursive(true).mode(0o700).create(&pki)?;
    Keyring::read(&pki)?.write(&pki)
}

/// Gets the keys for a machine that joins the control plane.
pub(super) async fn fetch(machine: &MachineConfig, admin: &Client) -> Result<(), Failure> {
    let (pki, published) = (machine.data_dir.join("pki"), Published::get(admin).await?);
    published.map_or(Ok(()), |published| published.open(&pki)?.write(&pki))
}

/// Follows the published keys.
pub(super) fn start(machine: &MachineConfig, admin: Client, supervisor: &Supervisor) {
    if !is_managed(machine) {
        return;
    }
    let (pki, node) = (machine.data_dir.join("pki"), machine.node_name());
    let mut own_store = (!machine.has_external_store())
        .then(|| OwnStore { data_dir: machine.data_dir.clone(), erased_for: None });
    let source = Source::new(admin.clone(), "/api/v1/namespaces/kube-system/configmaps", seed_for(&node));
    let mut known =
        Known::<ConfigMap, _>::of(source.fields(format!("metadata.name={}", published::NAME)), Published::of);
    supervisor.spawn_until_shutdown("encryption", async move {
        let (mut is_settled, mut told) = (true, None);
        loop {
            let published = known.changed(Some(POLL_INTERVAL[usize::from(is_settled)])).await.values().next();
            let result = follow(published, &pki, own_store.as_mut(), &node, &admin)
                .await
                .map_err(|error| reach::explained(&*error));
            is_settled = result == Ok(true);
            if let Some(error) = result.as_ref().err().filter(|error| told.as_ref() != Some(*error)) {
                tracing::warn!(error, "failed to follow the encryption keys, retrying");
            }
            told = result.err();
        }
    });
}

/// The store of this machine, unlike an external etcd.
struct OwnStore {
    data_dir: PathBuf,
    /// The keyring generation for which its history was erased, so that a refused confirmation does not repeat that.
    erased_for: Option<u64>,
}

/// One step; whether nothing is left to do.
async fn follow(
    published: Option<&Published>,
    pki: &Path,
    own_store: Option<&mut OwnStore>,
    node: &str,
    admin: &Client,
) -> Result<bool, Failure> {
    let own = Keyring::read(pki)?;
    let (published, own) = match published.map(|published| (published, published.open(pki))) {
        None if own.generation == 0 => return Ok(true),
        Some((published, Ok(keyring))) if keyring.generation >= own.generation => (published, keyring),
        Some((published, Err(error))) if published.generation() > own.generation => return Err(error),
        // It was deleted, the store was restored, or the CA was rotated. Machines that join depend on it.
        _ => return Published::put(admin, published, &own, pki).await.map(|()| true),
    };
    own.write(pki)?;
    if published.confirmed_by(node) == own.generation {
        return Ok(true);
    }
    let metrics = admin.request_text(http::Request::get("/metrics").body(Vec::new())?).await?;
    let is_loaded = metrics.contains(&own.digest());
    if is_loaded {
        let is_due = |store: &&mut OwnStore| {
            own.is_rewritten && own.active.is_some() && store.erased_for != Some(own.generation)
        };
        if let Some(store) = own_store.filter(is_due) {
            store::erase_history(&store.data_dir).await?;
            store.erased_for = Some(own.generation);
        }
        Published::confirm(admin, node, own.generation).await?;
    }
    Ok(is_loaded)
}
