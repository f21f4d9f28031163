//! Promotes a running single control plane node to the first member of an HA control plane.
//!
//! Only the running process knows its flags, so that process converts the node to an HA member. The CLI
//! requests this by creating an empty file. The process responds by saving its HA membership record, or by
//! writing the reason for refusing into that file. A signal could not carry a response, and would kill a
//! process that is still starting.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client};
use kube_cluster_compose::Failure;
use kube_cluster_programs::{containerd, json_file, kubeconfig};
use kube_ctrl_informer::next_poll;

use super::{LEASE, retry};
use crate::config::RuntimeKind;
use crate::host::local_node::LocalNode;
use crate::resolve::specs::PromotionSpec;
use crate::state::membership::ControlPlaneMembership;

const REQUEST_FILE: &str = "control-plane.wish";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum PromotionError {
    #[error("no `cluster` runs with {}", .dir.display())]
    NoResponse { dir: PathBuf },
    /// The running process has written this reason into the request file.
    #[error("{reason}")]
    Refused { reason: String },
    #[error("the control plane of {node} has not restarted: {cause}")]
    NotRestarted { node: String, cause: Failure },
    #[error("no machine renews the Lease kube-system/{}", LEASE)]
    NoLeader,
}

/// Returns the HA membership record of the machine with this data directory, once it runs as a
/// member. If there is no record yet, asks the running process to convert its control plane to HA.
pub(crate) async fn request_promotion(dir: &Path, admin: &Client) -> Result<ControlPlaneMembership, Failure> {
    // Fail fast if the cluster is not running.
    admin.apiserver_version().await?;
    let membership = match ControlPlaneMembership::read(dir)? {
        Some(membership) => membership,
        None => send_request(dir).await?,
    };

    wait_for_leader(admin)
        .await
        .map_err(|cause| PromotionError::NotRestarted { node: membership.node.clone(), cause })?;

    // The start has completed the record.
    Ok(ControlPlaneMembership::read(dir)?.unwrap_or(membership))
}

/// Waits until the [`LEASE`] is renewed, which only a member with a working control plane does, in every release.
/// Its mere existence proves nothing, since it may come from a backup.
pub(super) async fn wait_for_leader(admin: &Client) -> Result<(), Failure> {
    let leases = Api::<Lease>::namespaced(admin.clone(), "kube-system");
    let first_renew_time = OnceLock::new();

    retry(|| async {
        let lease = leases.get_opt(LEASE).await?;
        let renew_time = lease.map(|lease| lease.spec.unwrap_or_default().renew_time);

        let first = first_renew_time.get_or_init(|| renew_time.clone());
        if renew_time.is_none() || renew_time == *first {
            return Err(PromotionError::NoLeader.into());
        }
        Ok(())
    })
    .await
}

/// Creates the request file, and waits for the running process to respond.
async fn send_request(dir: &Path) -> Result<ControlPlaneMembership, Failure> {
    let request = dir.join(REQUEST_FILE);
    kubeconfig::replace(&request, "")?;

    let response = retry(|| async { read_response(dir, &request) }).await;
    json_file::remove(&request)?;

    match response? {
        Response::Accepted(membership) => Ok(*membership),
        Response::Refused { reason } => Err(PromotionError::Refused { reason }.into()),
    }
}

/// The running process's response to a request.
enum Response {
    Accepted(Box<ControlPlaneMembership>),
    Refused { reason: String },
}

/// Reads the response to the file `request`. Fails while there is none.
fn read_response(dir: &Path, request: &Path) -> Result<Response, Failure> {
    // The process removes the file when it accepts.
    let reason = fs::read_to_string(request).unwrap_or_default();
    if let Some(membership) = ControlPlaneMembership::read(dir)? {
        return Ok(Response::Accepted(Box::new(membership)));
    }

    if reason.is_empty() {
        return Err(PromotionError::NoResponse { dir: dir.to_owned() }.into());
    }
    Ok(Response::Refused { reason })
}

/// Waits for a request to convert the control plane to HA, then saves this machine's HA membership record,
/// which takes effect at the next start.
pub(crate) async fn await_promotion(spec: &PromotionSpec) -> Result<(), Failure> {
    let request = spec.node.data_dir.join(REQUEST_FILE);
    loop {
        tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;

        // A file that is not empty holds the refusal of an earlier request.
        let is_requested = fs::metadata(&request).is_ok_and(|file| file.len() == 0);
        if !is_requested || ControlPlaneMembership::read(&spec.node.data_dir)?.is_some() {
            continue;
        }

        if let Err(reason) = check_promotion(spec).await {
            tracing::debug!(%reason, "refusing to convert the control plane to HA");
            kubeconfig::replace(&request, &reason.to_string())?;
            continue;
        }

        let mut membership = ControlPlaneMembership::first(
            spec.node.name.clone(),
            spec.endpoint.address,
            &spec.authorization_modes,
        );
        membership.shared_store.clone_from(&spec.shared_store);
        membership.write(&spec.node.data_dir)?;

        // A requester in this process does not outlive the restart.
        return json_file::remove(&request);
    }
}

async fn check_promotion(spec: &PromotionSpec) -> Result<(), Failure> {
    if let Some(reason) = &spec.refusal {
        return Err(reason.clone().into());
    }

    // A member with a shared store runs its components in process.
    if spec.shared_store.is_some() {
        return Ok(());
    }
    check_static_pod_runtime(&spec.node).await
}

/// Checks that the node's runtime can be given the image of the control plane's static pods.
pub(crate) async fn check_static_pod_runtime(node: &LocalNode) -> Result<(), Failure> {
    match &node.runtime {
        RuntimeKind::Embedded => Ok(()),
        RuntimeKind::Cri(socket) => containerd::check(socket).await,
        RuntimeKind::Fake | RuntimeKind::Custom => {
            Err("--static-pods needs the embedded runtime or containerd, and so root".into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{CustomBackends, MachineConfig, RuntimeChoice, StoreChoice};

    type MachineConfigMutator = fn(&mut MachineConfig);

    /// Requests a promotion from a running machine with this configuration, and returns the response.
    async fn promote_with(change: MachineConfigMutator) -> Result<ControlPlaneMembership, Failure> {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = MachineConfig::new(dir.path());
        machine.node.runtime = Some(RuntimeChoice::Embedded);
        machine.node.ips = vec![[192, 0, 2, 1].into()];
        change(&mut machine);
        let spec = PromotionSpec::new(&machine, &LocalNode::detect(&machine));
        tokio::spawn(async move { await_promotion(&spec).await });
        let response = send_request(dir.path()).await;
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            usize::from(response.is_ok()),
            "only the membership stays"
        );
        response
    }

    #[tokio::test(start_paused = true)]
    async fn conversion_to_ha_control_plane_succeeds_or_names_obstacle() {
        let first = promote_with(|machine| machine.control_plane.secure_port = Some(7443)).await.unwrap();
        let second = first.for_joining_node("two", [192, 0, 2, 2].into());
        assert_eq!(second.apply(MachineConfig::new("/data")).unwrap().server(), "https://192.0.2.2:7443");
        let obstacles: [(MachineConfigMutator, &str); 4] = [
            (|machine| machine.control_plane.store = StoreChoice::Memory, "embedded store"),
            (|machine| machine.control_plane.simulated_nodes = 1, "--nodes"),
            (|machine| machine.backends = CustomBackends::default().wrap_store(|store| store), "own store"),
            (|machine| machine.control_plane.advertise_address = Some([127, 0, 0, 1].into()), "an address"),
        ];
        for (change, why) in obstacles {
            assert!(promote_with(change).await.unwrap_err().to_string().contains(why), "{why}");
        }
    }
}
