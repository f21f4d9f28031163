//! Enrolls a machine in a cluster, before any of its components starts.

use kube_cluster_compose::Failure;

use super::{JoinRequest, Joined, discover};
use crate::ha::{Membership, SharedKeys};
use crate::{MachineConfig, fence, settings};

/// Finds and verifies the cluster. A new control plane node also gets the cluster's keys and its membership.
pub(super) async fn enroll(machine: &MachineConfig, request: &JoinRequest) -> Result<Joined, Failure> {
    let dir = &machine.data_dir;
    let joined = match Joined::read(dir)? {
        Some(joined) => discover::again(joined, machine, request).await?,
        None => {
            let joined = discover::discover(machine, request).await?;
            if request.certificate_key.is_none() {
                settings::check_worker(machine, &joined.settings)?;
            }
            joined
        }
    };
    if let (None, Some(token), Some(key)) = (Membership::read(dir)?, &request.token, &request.certificate_key)
    {
        let client = discover::bootstrap_client(&joined.server, &joined.ca, token).await?;
        let (keys, membership) =
            SharedKeys::download(&client, key, &joined.node_name, &joined.apply(machine.clone())).await?;
        let sponsor = membership.server(membership.sponsor.unwrap_or(membership.address));
        let epochs = fence::fetch_epochs(sponsor.trim_start_matches("https://"), &joined.ca).await;
        let epochs = epochs.map_err(|error| format!("the API server at {sponsor}: {error}"))?;
        // Keys alone would look like a cluster of its own, and a membership without keys would make new ones.
        joined.write(dir)?;
        keys.write(dir)?;
        fence::add_epochs(dir, epochs)?;
        membership.write(dir)?;
    }
    Ok(joined)
}
