//! The keys that all control plane nodes share. Each node signs its own certificates with them.

use std::path::Path;

use kube_api_pki::pki::Rotation;
use kube_cluster_compose::Failure;
use kube_cluster_programs::kubeconfig;
use kube_cluster_programs::state_dir::make_private;
use serde::{Deserialize, Serialize};

use super::ca_pair::CaPair;
use super::history::DataDirState;
use super::membership::ControlPlaneMembership;

// The shared files, relative to `pki`.
const CA_CERT: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const SERVICE_ACCOUNT_KEY: &str = "sa.key";
const FRONT_PROXY_CERT: &str = "front-proxy/ca.crt";
const FRONT_PROXY_KEY: &str = "front-proxy/ca.key";
const ETCD_CERT: &str = "etcd/ca.crt";
const ETCD_KEY: &str = "etcd/ca.key";

/// The CAs and the service account key that all control plane nodes share, as PEM.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "WireFormat", into = "WireFormat")]
pub(crate) struct SharedKeys {
    ca_cert: String,
    ca_key: String,
    service_account_key: String,
    front_proxy_cert: String,
    front_proxy_key: String,
    /// Empty if the store is external, like `etcd_key`. The CA of such a store is not the cluster's to share.
    etcd_cert: String,
    etcd_key: String,
}

impl SharedKeys {
    /// Reads the keys from a control plane node's data directory. Fails during a key rotation.
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        if Rotation::step(&dir.join("pki"))?.is_some() {
            return Err(
                "a rotation of the keys is in progress: `cluster certificate rotate-ca finish` comes first"
                    .into(),
            );
        }
        let is_store_external = DataDirState::read(dir)?.external_store;

        let mut keys = Self {
            ca_cert: read_file(dir, CA_CERT)?,
            ca_key: read_file(dir, CA_KEY)?,
            service_account_key: read_file(dir, SERVICE_ACCOUNT_KEY)?,
            front_proxy_cert: read_file(dir, FRONT_PROXY_CERT)?,
            front_proxy_key: read_file(dir, FRONT_PROXY_KEY)?,
            ..Self::default()
        };
        if !is_store_external {
            keys.etcd_cert = read_file(dir, ETCD_CERT)?;
            keys.etcd_key = read_file(dir, ETCD_KEY)?;
        }
        Ok(keys)
    }

    /// Whether the data directory contains all the shared files.
    pub(crate) fn exist(dir: &Path, membership: &ControlPlaneMembership) -> bool {
        let mut files = vec![CA_CERT, CA_KEY, SERVICE_ACCOUNT_KEY, FRONT_PROXY_CERT, FRONT_PROXY_KEY];
        if membership.shared_store.is_none() {
            files.extend([ETCD_CERT, ETCD_KEY]);
        }
        files.iter().all(|file| dir.join("pki").join(file).exists())
    }

    pub(crate) fn etcd_ca(&self) -> CaPair {
        CaPair { cert_pem: self.etcd_cert.clone(), key_pem: self.etcd_key.clone() }
    }

    /// Writes the keys to a data directory. Only an etcd member gets etcd's CA.
    pub(crate) fn write(&self, dir: &Path, membership: &ControlPlaneMembership) -> Result<(), Failure> {
        write_file(dir, CA_CERT, &self.ca_cert)?;
        write_file(dir, CA_KEY, &self.ca_key)?;
        write_file(dir, SERVICE_ACCOUNT_KEY, &self.service_account_key)?;
        write_file(dir, FRONT_PROXY_CERT, &self.front_proxy_cert)?;
        write_file(dir, FRONT_PROXY_KEY, &self.front_proxy_key)?;

        if membership.shared_store.is_none() {
            write_file(dir, ETCD_CERT, &self.etcd_cert)?;
            write_file(dir, ETCD_KEY, &self.etcd_key)?;
        }
        Ok(())
    }
}

/// The array in which the keys are sent to a joining node. That may run another release, so the order is fixed.
type WireFormat = [String; 7];

impl From<WireFormat> for SharedKeys {
    fn from(wire: WireFormat) -> Self {
        let [ca_cert, ca_key, service_account_key, front_proxy_cert, front_proxy_key, etcd_cert, etcd_key] =
            wire;
        Self { ca_cert, ca_key, service_account_key, front_proxy_cert, front_proxy_key, etcd_cert, etcd_key }
    }
}

impl From<SharedKeys> for WireFormat {
    fn from(keys: SharedKeys) -> Self {
        [
            keys.ca_cert,
            keys.ca_key,
            keys.service_account_key,
            keys.front_proxy_cert,
            keys.front_proxy_key,
            keys.etcd_cert,
            keys.etcd_key,
        ]
    }
}

fn read_file(dir: &Path, file: &str) -> Result<String, Failure> {
    let path = dir.join("pki").join(file);
    kube_shared_base::text::read(&path)
        .map_err(|error| format!("{}: {error}. Is this a control plane node?", path.display()).into())
}

fn write_file(dir: &Path, file: &str, text: &str) -> Result<(), Failure> {
    let path = dir.join("pki").join(file);
    if let Some(parent) = path.parent() {
        make_private(parent)?;
    }
    kubeconfig::replace(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(())
}
