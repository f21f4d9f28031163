//! How the first machine takes its seat while it runs.
//!
//! Only the running process knows its flags. It is asked by an empty file, and answers with a seat, or with the reason against in that file. A signal could
//! carry no answer, and would end a process that is still starting.

use std::fs;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};

use super::{LABEL, Seat, patiently};
use crate::cli::cluster::{Flags, MaintenanceFlags, Runtime, Store, join, objects, record};
use crate::cli::{Failure, kubeconfig, machine};

const WISH: &str = "control-plane.wish";

/// The seat of the machine with this folder, once its roles work; the first is asked to take one.
pub(in crate::cli::cluster) async fn ask(dir: &Path, admin: &Client) -> Result<Seat, Failure> {
    // A cluster that does not run is named at once.
    admin.apiserver_version().await?;
    let seat = match Seat::read(dir)? {
        Some(seat) => seat,
        None => wish(dir).await?,
    };
    patiently(|| async {
        let node = objects::all::<Node>(admin).get(&seat.node).await?;
        node.labels()
            .get(LABEL)
            .map(drop)
            .ok_or_else(|| format!("the static pods of {} are not working", seat.node).into())
    })
    .await?;
    Ok(seat)
}

async fn wish(dir: &Path) -> Result<Seat, Failure> {
    let wish = dir.join(WISH);
    kubeconfig::replace(&wish, "")?;
    let answer = patiently(|| async {
        let refusal = fs::read_to_string(&wish).ok().filter(|why| !why.is_empty());
        let answer = Seat::read(dir)?.map(Ok).or(refusal.map(Err));
        answer.ok_or_else(|| format!("no `cluster` runs with {}", dir.display()).into())
    })
    .await;
    record::remove(&wish)?;
    Ok(answer??)
}

/// Waits until this machine has been asked to take a seat, and has. It counts from the next start on.
pub(in crate::cli::cluster) async fn asked(flags: &Flags) -> Result<(), Failure> {
    let wish = flags.data_dir.join(WISH);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if !fs::metadata(&wish).is_ok_and(|wish| wish.len() == 0) || Seat::read(&flags.data_dir)?.is_some() {
            continue;
        }
        match check(flags) {
            Ok(()) => return Seat::first(machine::host_name(), flags).write(&flags.data_dir),
            Err(why) => kubeconfig::replace(&wish, &why)?,
        }
    }
}

/// What the flags mean on a machine that may have a seat. If so, it goes by the name of that from now on.
pub(in crate::cli::cluster) fn seated(flags: Flags) -> Result<Flags, Failure> {
    let Some(seat) = Seat::read(&flags.data_dir)? else { return Ok(flags) };
    let mut flags = seat.over(flags)?;
    if join::refuse_joined(&flags.data_dir).is_err() {
        flags.maintenance = MaintenanceFlags::stored(&flags.data_dir)?;
    }
    check(&flags)?;
    machine::override_host_name(&seat.node);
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
    async fn answer(more: &str) -> Result<Seat, Failure> {
        let dir = tempfile::tempdir().unwrap();
        let line = format!("cluster --runtime embedded --node-ip 192.0.2.1 {more}");
        let flags = Flags { data_dir: dir.path().into(), ..Flags::parse_from(line.split_whitespace()) };
        tokio::spawn(async move { asked(&flags).await });
        let answer = wish(dir.path()).await;
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            usize::from(answer.is_ok()),
            "only the seat stays"
        );
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_machine_takes_a_seat_or_says_why_not() {
        let seat = answer("--secure-port 7443").await.unwrap().next("two", [192, 0, 2, 2].into());
        assert_eq!(seat.over(Flags::parse_from(["cluster"])).unwrap().server(), "https://192.0.2.2:7443");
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
