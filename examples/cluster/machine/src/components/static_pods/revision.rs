//! Replaces static pods when the binary changes, or when a file changes that they read only at startup.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::DynamicObject;
use kube::{Api, Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use tokio::time::{sleep, timeout};

use super::manifest_dir::put;
use super::manifests::with_build_annotation;
use super::{PROGRAM, ROLES, Role};
use crate::components::control_plane::version;
use crate::state::keys::short_hash;

/// How long to wait for each pod to be replaced.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A component's manifest file.
struct Manifest {
    text: String,
    /// The value of the [`PROGRAM`] annotation.
    revision: String,
}

/// Computes the annotation that restarts a static pod on a change: the binary's ID `program`, plus a digest
/// of the component's input files if it has any.
pub(super) fn compute(data_dir: &Path, role: Role, program: &str) -> String {
    let mut bytes = Vec::new();
    for file in input_files(role) {
        // A missing file counts as empty, so the revision changes once it appears.
        bytes.extend(std::fs::read(data_dir.join(file)).unwrap_or_default());
    }

    if bytes.is_empty() { program.to_owned() } else { format!("{program}.{}", short_hash(&bytes)) }
}

/// Updates the revision annotations, so that the kubelet replaces the pods whose input files have changed.
pub(crate) fn refresh(data_dir: &Path) -> Result<(), Failure> {
    for role in ROLES {
        let Some(manifest) = read(data_dir, role) else { continue };

        let program = manifest.revision.split('.').next().unwrap_or_default();
        let desired = compute(data_dir, role, program);
        if desired != manifest.revision {
            put(&data_dir.join("manifests"), role, &with_build_annotation(&manifest.text, &desired))?;
        }
    }
    Ok(())
}

/// Waits until the running pods match the manifests and are ready. Only then may the next machine be upgraded.
pub(super) async fn wait_for_rollout(data_dir: &Path, admin: &Client, node: &str) {
    let pods = objects::namespaced::<Pod>(admin, "kube-system");
    for role in ROLES {
        let Some(manifest) = read(data_dir, role) else { continue };

        let name = format!("{role}-{node}");
        if timeout(TIMEOUT, wait_for_pod(&pods, &name, &manifest.revision)).await.is_err() {
            tracing::warn!(pod = name, "the static pod is not ready; the start continues");
            return;
        }
    }
}

async fn wait_for_pod(pods: &Api<DynamicObject>, name: &str, revision: &str) {
    // Requests may fail meanwhile, because the API server is one of the pods that are replaced.
    while !pods.get(name).await.is_ok_and(|pod| is_ready_at(&pod, revision)) {
        sleep(POLL_INTERVAL).await;
    }
}

fn is_ready_at(pod: &DynamicObject, revision: &str) -> bool {
    let has_revision = pod.annotations().get(PROGRAM).is_some_and(|current| current == revision);
    has_revision && pod.data["status"]["containerStatuses"][0]["ready"] == true
}

/// Returns the files that a component reads only at startup, relative to the data directory.
fn input_files(role: Role) -> &'static [&'static str] {
    match role {
        Role::Etcd => &[],
        Role::ApiServer => &["pki/ca.crt", "pki/sa.key", version::FILE],
        Role::ControllerManager => &["pki/ca.crt", "controller-manager.kubeconfig", version::FILE],
        Role::Scheduler => &["scheduler.kubeconfig", version::FILE],
    }
}

/// Reads a component's manifest. Returns `None` if it is missing, or has no revision annotation.
fn read(data_dir: &Path, role: Role) -> Option<Manifest> {
    let text = std::fs::read_to_string(data_dir.join("manifests").join(format!("{role}.yaml"))).ok()?;
    let (_, rest) = text.split_once(&format!("{PROGRAM}: "))?;
    let revision = rest.lines().next()?.trim().to_owned();
    Some(Manifest { text, revision })
}
