//! How the first machine takes its seat while it runs.
//!
//! Only the running process knows its flags. It is asked by an empty file, and answers with a seat, or with the reason against in that file. A signal could
//! carry no answer, and would end a process that is still starting.

use std::fs;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::{host, json_file, kubeconfig};

use super::{LABEL, Membership, retry};
use crate::{Flags, MaintenanceFlags, Runtime, Store, join};

const REQUEST_FILE: &str = "control-plane.wish";

/// The seat of the machine with this folder, once its roles work; the first is asked to take one.
pub(crate) async fn ask(dir: &Path, admin: &Client) -> Result<Membership, Failure> {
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

/// Waits until this machine has been asked to take a seat, and has. It counts from the next start on.
pub(crate) async fn asked(flags: &Flags) -> Result<(), Failure> {
    let request = flags.data_dir.join(REQUEST_FILE);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if !fs::metadata(&request).is_ok_and(|request| request.len() == 0)
            || Membership::read(&flags.data_dir)?.is_some()
        {
            continue;
        }
        match check(flags) {
            Ok(()) => return Membership::first(host::host_name(), flags).write(&flags.data_dir),
            Err(why) => kubeconfig::replace(&request, &why)?,
        }
    }
}

/// What the flags mean on a machine that may have a seat. If so, it goes by the name of that from now on.
pub(crate) fn with_membership(flags: Flags) -> Result<Flags, Failure> {
    let Some(membership) = Membership::read(&flags.data_dir)? else { return Ok(flags) };
    let mut flags = membership.over(flags)?;
    if join::refuse_joined(&flags.data_dir).is_err() {
        flags.maintenance = MaintenanceFlags::stored(&flags.data_dir)?;
    }
    check(&flags)?;
    host::override_host_name(&membership.node);
    Ok(flags)
}

/// Why a machine with these flags can have no seat.
pub(super) fn check(flags: &Flags) -> Result<(), String> {
    let obstacles = [
        (flags.runtime() != Runtime::Embedded, "needs the embedded runtime, and so root"),
        (flags.store != Store::Embedded, "needs the embedded store"),
        (flags.nodes > 0, "cannot be used with --nodes"),
        (
            flags.encryption.encryption_provider_config.is_some(),
            "cannot be used with --encryption-provider-config",
        ),
        (
            flags.advertise_address().is_loopback(),
            "needs an address that the other machines can reach: set --node-ip",
        ),
    ];
    let obstacle = obstacles.iter().find(|(is_there, _)| *is_there);
    obstacle.map_or(Ok(()), |(_, why)| Err(format!("a control plane on several machines {why}")))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    /// What a cluster with these flags answers.
    async fn answer(more: &str) -> Result<Membership, Failure> {
        let dir = tempfile::tempdir().unwrap();
        let line = format!("cluster --runtime embedded --node-ip 192.0.2.1 {more}");
        let flags = Flags { data_dir: dir.path().into(), ..Flags::parse_from(line.split_whitespace()) };
        tokio::spawn(async move { asked(&flags).await });
        let answer = request(dir.path()).await;
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            usize::from(answer.is_ok()),
            "only the seat stays"
        );
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_machine_takes_a_seat_or_says_why_not() {
        let membership = answer("--secure-port 7443").await.unwrap().next("two", [192, 0, 2, 2].into());
        assert_eq!(
            membership.over(Flags::parse_from(["cluster"])).unwrap().server(),
            "https://192.0.2.2:7443"
        );
        for (flag, why) in [
            ("--store memory", "embedded store"),
            ("--nodes 1", "--nodes"),
            ("--encryption-provider-config /e", "--encryption"),
            ("--advertise-address 127.0.0.1", "an address"),
        ] {
            assert!(answer(flag).await.unwrap_err().to_string().contains(why), "{flag}");
        }
    }
}
