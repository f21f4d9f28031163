//! What a data directory remembers of its own life, so that lost or newer data is never taken for a first start.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use serde::{Deserialize, Serialize};

use super::store;
use crate::ha::Membership;

pub(crate) const FILE: &str = "state.json";
/// The layout of the data directory. Raise it with each change that earlier releases would misread.
const FORMAT: u32 = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct State {
    format: u32,
    /// The release that started last.
    pub(crate) version: String,
    /// What tells that build from others.
    pub(crate) program: String,
    /// The API server, as kubeconfigs name it.
    pub(crate) server: String,
    /// Whether a cluster has run with its store in this directory.
    pub(crate) has_store: bool,
    /// Whether the last start was with `--store etcd=`.
    pub(crate) external_store: bool,
    /// Whether this cluster has ever run with an external etcd.
    pub(super) had_external_store: bool,
    /// The digest of the CAs and service account keys that the process started with; none on a worker.
    pub(crate) keys: Option<String>,
    /// The API server's feature gates and runtime config at that start, as arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) api_features: Vec<String>,
    /// Whether that start is complete.
    pub(crate) is_ready: bool,
}

/// The size and time of this program's file: hashing it would take longer than a start does.
pub(crate) fn program() -> String {
    std::fs::metadata("/proc/self/exe")
        .map(|file| format!("{}-{}", file.len(), file.mtime()))
        .unwrap_or_default()
}

impl State {
    /// Refuses a directory of a newer format, whatever else that has changed.
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        let Some(stored) = json_file::read::<serde_json::Value>(&dir.join(FILE))? else {
            return Ok(Self::default());
        };
        match stored["format"].as_u64().filter(|format| *format > FORMAT.into()) {
            None => Ok(serde_json::from_value(stored).map_err(|error| format!("{FILE}: {error}"))?),
            Some(format) => Err(format!(
                "{} has format {format} of release {}, and this release reads up to {FORMAT}; nothing was changed: run the newer \
                 release, or `cluster restore` the backup that it took before the upgrade",
                dir.display(),
                stored["version"].as_str().unwrap_or("unknown"),
            )
            .into()),
        }
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        json_file::write(&dir.join(FILE), &Self { format: FORMAT, version, ..self.clone() })
    }

    pub(super) fn has_external_objects(&self) -> bool {
        self.had_external_store || (self.external_store && self.is_ready)
    }

    /// Refuses a directory that had a store and a CA, and lacks one of them.
    pub(super) fn refuse_loss(&self, dir: &Path) -> Result<(), Failure> {
        // An empty or stale store would have the kubelet stop every pod.
        if self.has_external_objects() {
            return Err(format!(
                "this cluster's objects are in an external etcd or another program's store: give --store etcd=URL again, or delete {} to go on without them",
                dir.join(FILE).display()
            )
            .into());
        }
        let is_member = Membership::read(dir)?.is_some_and(|membership| membership.votes);
        let has_ca = self.keys.is_none()
            || ["ca.crt", "ca.key"].iter().any(|file| dir.join("pki").join(file).exists());
        let lost = match (store::exists(dir), has_ca) {
            _ if !self.has_store && !is_member => return Ok(()),
            (true, true) => return Ok(()),
            (false, _) => "store",
            (true, false) => "pki",
        };
        let remedy = match is_member {
            true => "if other control plane nodes run, `cluster leave --force` and join again; if none is left, `cluster restore FILE`".to_owned(),
            false => format!("`cluster restore FILE`, or delete {} to start with a new one", dir.join(FILE).display()),
        };
        Err(format!(
            "{} is lost, and a cluster has run here: mount its disk; or {remedy}",
            dir.join(lost).display()
        )
        .into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_and_newer_data_is_no_first_start() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        let refusal =
            || State::read(dir).and_then(|state| state.refuse_loss(dir)).err().map(|why| why.to_string());
        assert_eq!(refusal(), None);
        State { has_store: true, keys: Some("k".into()), ..State::default() }.write(dir).unwrap();
        std::fs::create_dir_all(dir.join("store/lost+found")).unwrap();
        assert!(refusal().unwrap().contains("/store is lost"));
        std::fs::write(dir.join("store/00000001.log"), "").unwrap();
        assert!(refusal().unwrap().contains("/pki is lost"));
        kube_api::pki::Pki::open(dir.join("pki"), jiff::Timestamp::now()).unwrap();
        assert_eq!(refusal(), None);
        State { external_store: true, is_ready: true, ..State::default() }.write(dir).unwrap();
        assert!(refusal().unwrap().contains("give --store etcd=URL again"));
        std::fs::write(dir.join(FILE), r#"{"format": 99, "version": "9.0.0", "keys": []}"#).unwrap();
        assert!(refusal().unwrap().contains("format 99 of release 9.0.0"));
    }
}
