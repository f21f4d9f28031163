//! Tells the CA that `cluster prepare` has made from one that a user has provided. Both predate the first start.

use std::path::Path;

use kube_cluster_compose::Failure;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::storage::json_file;

/// The file beside the CA's key.
const FILE: &str = "prepared-keys.json";

#[derive(PartialEq, Serialize, Deserialize)]
struct Fingerprints {
    #[serde(rename = "ca.key")]
    ca_key: String,
}

impl Fingerprints {
    fn of(pki: &Path) -> std::io::Result<Self> {
        let key = std::fs::read(pki.join("ca.key"))?;
        Ok(Self { ca_key: format!("sha256:{}", hex::encode(digest(&SHA256, &key))) })
    }
}

/// Records that the CA in the directory `pki` is the cluster's own, and is deleted with it.
pub fn record_prepared_ca(pki: &Path) -> Result<(), Failure> {
    json_file::write(&pki.join(FILE), &Fingerprints::of(pki)?)
}

/// Whether `path` is the record, or a file of the CA whose key it names.
pub(super) fn includes(path: &Path) -> bool {
    let Some(pki) = path.parent() else { return false };
    let is_ca_file = path.ends_with("ca.crt") || path.ends_with("ca.key");
    path.ends_with(FILE) || (is_ca_file && has_recorded_key(pki))
}

/// Whether the CA's key is the recorded one. If either is unreadable, the CA counts as the user's and is kept.
fn has_recorded_key(pki: &Path) -> bool {
    let Ok(Some(recorded)) = json_file::read::<Fingerprints>(&pki.join(FILE)) else { return false };
    Fingerprints::of(pki).is_ok_and(|actual| actual == recorded)
}
