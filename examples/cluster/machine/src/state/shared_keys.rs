//! The keys that all control plane nodes share.

use std::path::Path;

use kube_api_pki::pki::Rotation;
use kube_cluster_compose::Failure;
use kube_cluster_programs::kubeconfig;
use kube_cluster_programs::state_dir::make_private;
use serde::{Deserialize, Serialize};

use super::ca_pair::CaPair;
use super::history::DataDirState;
use super::membership::ControlPlaneMembership;

/// The shared files, relative to `pki`. Each control plane node signs its own certificates with them.
const FILES: [&str; 7] =
    ["ca.crt", "ca.key", "sa.key", "front-proxy/ca.crt", "front-proxy/ca.key", "etcd/ca.crt", "etcd/ca.key"];

/// The contents of the CA and service account key files that all control plane nodes share.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SharedKeys([String; FILES.len()]);

impl SharedKeys {
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        if Rotation::step(&dir.join("pki"))?.is_some() {
            return Err(
                "a rotation of the keys is in progress: `cluster certificate rotate-ca finish` comes first"
                    .into(),
            );
        }

        let mut keys = Self::default();
        for (file, text) in files(DataDirState::read(dir)?.external_store).zip(&mut keys.0) {
            let path = dir.join("pki").join(file);
            let missing = |error| format!("{}: {error}. Is this a control plane node?", path.display());
            *text = kube_shared_base::text::read(&path).map_err(missing)?;
        }
        Ok(keys)
    }

    /// Whether the data directory contains all the shared files.
    pub(crate) fn exist(dir: &Path, membership: &ControlPlaneMembership) -> bool {
        files(membership.shared_store.is_some()).all(|file| dir.join("pki").join(file).exists())
    }

    pub(crate) fn etcd_ca(&self) -> CaPair {
        let [.., cert_pem, key_pem] = self.0.clone();
        CaPair { cert_pem, key_pem }
    }

    pub(crate) fn write(&self, dir: &Path, membership: &ControlPlaneMembership) -> Result<(), Failure> {
        for (file, text) in files(membership.shared_store.is_some()).zip(&self.0) {
            let path = dir.join("pki").join(file);
            if let Some(parent) = path.parent() {
                make_private(parent)?;
            }
            kubeconfig::replace(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(())
    }
}

/// Leaves out etcd's CA, which comes last, if the store is not ours.
fn files(is_store_external: bool) -> impl Iterator<Item = &'static str> {
    FILES.into_iter().take_while(move |file| !(is_store_external && file.starts_with("etcd/")))
}
