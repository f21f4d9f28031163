//! Replaces static pods when the binary changes, or when a file changes that they read only at startup.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use tokio::time::{sleep, timeout};

use super::manifest_dir::put;
use super::manifests::with_build_annotation;
use super::{PROGRAM, ROLES};
use crate::components::control_plane::version;
use crate::state::keys::short_hash;

/// The files that each component reads only at startup, relative to the data directory.
const INPUTS: [(&str, &[&str]); 3] = [
    ("kube-apiserver", &["pki/ca.crt", "pki/sa.key", version::FILE]),
    ("kube-controller-manager", &["pki/ca.crt", "controller-manager.kubeconfig", version::FILE]),
    ("kube-scheduler", &["scheduler.kubeconfig", version::FILE]),
];
const TIMEOUT: Duration = Duration::from_secs(90);

/// Computes the annotation that restarts a static pod on a change: the binary's ID `program`, plus a digest
/// of the component's input files if it has any.
pub(super) fn compute(data_dir: &Path, role: &str, program: &str) -> String {
    let files = INPUTS.iter().filter(|(reader, _)| *reader == role).flat_map(|(_, files)| *files);
    let bytes: Vec<u8> =
        files.flat_map(|file| std::fs::read(data_dir.join(file)).unwrap_or_default()).collect();
    if bytes.is_empty() { program.to_owned() } else { format!("{program}.{}", short_hash(&bytes)) }
}

/// Reads a component's manifest and its revision annotation, if both exist.
fn read(data_dir: &Path, role: &str) -> Option<(String, String)> {
    let text = std::fs::read_to_string(data_dir.join("manifests").join(format!("{role}.yaml"))).ok()?;
    let revision = text.split_once(&format!("{PROGRAM}: "))?.1.lines().next()?.trim().to_owned();
    Some((text, revision))
}

/// Updates the revision annotations, so that the kubelet replaces the pods whose input files have changed.
pub(crate) fn refresh(data_dir: &Path) -> Result<(), Failure> {
    for (role, (text, revision)) in ROLES.into_iter().filter_map(|role| Some((role, read(data_dir, role)?))) {
        let desired = compute(data_dir, role, revision.split('.').next().unwrap_or_default());
        if desired != revision {
            put(&data_dir.join("manifests"), role, &with_build_annotation(&text, &desired))?;
        }
    }
    Ok(())
}

/// Waits until the running pods match the manifests and are ready. Only then may the next machine be upgraded.
pub(super) async fn wait_for_rollout(data_dir: &Path, admin: &Client, node: &str) {
    let pods = objects::namespaced::<Pod>(admin, "kube-system");
    for (role, (_, revision)) in ROLES.into_iter().filter_map(|role| Some((role, read(data_dir, role)?))) {
        let name = format!("{role}-{node}");
        let pods = &pods;
        let ready = async {
            while !pods.get(&name).await.is_ok_and(|pod| {
                pod.annotations().get(PROGRAM) == Some(&revision)
                    && pod.data["status"]["containerStatuses"][0]["ready"] == true
            }) {
                sleep(Duration::from_millis(200)).await;
            }
        };

        if timeout(TIMEOUT, ready).await.is_err() {
            return tracing::warn!(pod = name, "the static pod is not ready");
        }
    }
}
