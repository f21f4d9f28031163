//! The first machine becomes one of several control plane nodes while it runs.
//!
//! Only the running process knows its flags. It is asked by an empty file, and answers with a membership, or with the reason against in that file. A signal could
//! carry no answer, and would end a process that is still starting.

use std::fs;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::{json_file, kubeconfig};

use super::{LABEL, Membership, retry};
use crate::{MachineConfig, Runtime, Store};

const REQUEST_FILE: &str = "control-plane.wish";

/// The membership of the machine with this data directory, once its roles work. The first machine is asked to create one.
pub(crate) async fn request_promotion(dir: &Path, admin: &Client) -> Result<Membership, Failure> {
    // A cluster that does not run is named at once.
    admin.apiserver_version().await?;
    let membership = match Membership::read(dir)? {
        Some(membership) => membership,
        None => request(dir).await?,
    };
    retry(|| async {
        let node = objects::all::<Node>(admin).get(&membership.node).await?;
        node.labels()
            .get(LABEL)
            .map(drop)
            .ok_or_else(|| format!("the static pods of {} are not working", membership.node).into())
    })
    .await?;
    Ok(membership)
}

async fn request(dir: &Path) -> Result<Membership, Failure> {
    let request = dir.join(REQUEST_FILE);
    kubeconfig::replace(&request, "")?;
    let answer = retry(|| async {
        let refusal = fs::read_to_string(&request).ok().filter(|why| !why.is_empty());
        let answer = Membership::read(dir)?.map(Ok).or(refusal.map(Err));
        answer.ok_or_else(|| format!("no `cluster` runs with {}", dir.display()).into())
    })
    .await;
    json_file::remove(&request)?;
    Ok(answer??)
}

/// Waits until this machine has been asked to create its membership, and has. It counts from the next start on.
pub(crate) async fn await_promotion(machine: &MachineConfig) -> Result<(), Failure> {
    let request = machine.data_dir.join(REQUEST_FILE);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if !fs::metadata(&request).is_ok_and(|request| request.len() == 0)
            || Membership::read(&machine.data_dir)?.is_some()
        {
            continue;
        }
        match check(machine) {
            Ok(()) => return Membership::first(machine.node_name(), machine).write(&machine.data_dir),
            Err(why) => kubeconfig::replace(&request, &why)?,
        }
    }
}

/// The configuration with the machine's membership, if it has one.
pub(crate) fn with_membership(machine: MachineConfig) -> Result<MachineConfig, Failure> {
    let Some(membership) = Membership::read(&machine.data_dir)? else { return Ok(machine) };
    let machine = membership.apply(machine)?;
    check(&machine)?;
    Ok(machine)
}

/// Refuses a configuration that cannot be one of several control plane nodes.
pub(super) fn check(machine: &MachineConfig) -> Result<(), String> {
    let obstacles = [
        (machine.runtime() != Runtime::Embedded, "needs the embedded runtime, and so root"),
        (machine.control_plane.store != Store::Embedded, "needs the embedded store"),
        (machine.control_plane.simulated_nodes > 0, "cannot be used with --nodes"),
        (
            machine.backends.changes_control_plane(),
            "would run without this program's own store and control plane changes",
        ),
        (
            machine.advertise_address().is_loopback(),
            "needs an address that the other machines can reach: set --node-ip",
        ),
    ];
    let obstacle = obstacles.iter().find(|(is_there, _)| *is_there);
    obstacle.map_or(Ok(()), |(_, why)| Err(format!("a control plane on several machines {why}")))
}

#[cfg(test)]
mod tests {

    use super::*;

    type Change = fn(&mut MachineConfig);

    /// The answer of a running machine with this configuration.
    async fn answer(change: Change) -> Result<Membership, Failure> {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = MachineConfig::new(dir.path());
        (machine.node.runtime, machine.node.ip) = (Some(Runtime::Embedded), Some([192, 0, 2, 1].into()));
        change(&mut machine);
        tokio::spawn(async move { await_promotion(&machine).await });
        let answer = request(dir.path()).await;
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            usize::from(answer.is_ok()),
            "only the membership stays"
        );
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn first_machine_becomes_a_member_or_says_why_not() {
        let first = answer(|machine| machine.control_plane.secure_port = 7443).await.unwrap();
        let second = first.next("two", [192, 0, 2, 2].into());
        assert_eq!(second.apply(MachineConfig::new("/data")).unwrap().server(), "https://192.0.2.2:7443");
        let obstacles: [(Change, &str); 4] = [
            (|machine| machine.control_plane.store = Store::Memory, "embedded store"),
            (|machine| machine.control_plane.simulated_nodes = 1, "--nodes"),
            (|machine| machine.backends = crate::Backends::default().wrap_store(|store| store), "own store"),
            (|machine| machine.control_plane.advertise_address = Some([127, 0, 0, 1].into()), "an address"),
        ];
        for (change, why) in obstacles {
            assert!(answer(change).await.unwrap_err().to_string().contains(why), "{why}");
        }
    }
}
