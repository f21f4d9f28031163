//! The directory of manifests: which are there, and what happens to them when a cluster changes its way.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::open_embedded;
use kube_node::runtime::embedded::EmbeddedRuntime;
use kube_node::seam::{ContainerFilter, Runtime, SandboxFilter};

use super::manifests::{PROGRAM, Plan, updated};
use super::revision;
use crate::MachineConfig;

/// How long a role may take to end.
const GRACE: Duration = Duration::from_secs(10);

/// Puts a manifest of these roles into the directory. One that was there, or was put aside, stays as somebody has edited it.
pub(super) fn write(dir: &Path, plan: &Plan<'_>, roles: &[&str]) -> Result<(), Failure> {
    fs::create_dir_all(dir)?;
    readdress(dir, plan.advertise_address)?;
    for &role in roles {
        let (path, aside) = (dir.join(format!("{role}.yaml")), dir.join(format!("{role}.yaml.old")));
        if !path.exists() && aside.exists() {
            fs::rename(&aside, &path)?;
        }
        let known = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            text => Some(text.map_err(|error| format!("{}: {error}", path.display()))?),
        };
        let text = match &known {
            // Of the time when the store was alone.
            Some(text)
                if role == "etcd" && plan.membership.is_some() && !text.contains("--listen-peer-urls") =>
            {
                fs::write(dir.join("etcd-alone.yaml.old"), text)?;
                plan.manifest(role)?
            }
            Some(text) => text.clone(),
            None => plan.manifest(role)?,
        };
        let mut text = updated(&text, &revision::of(plan.data_dir, role, plan.program));
        if plan.membership.is_some_and(|membership| membership.votes) {
            // Or a member that lost its data would found a second cluster.
            text = text.replace("--initial-cluster-state=new", "--initial-cluster-state=existing");
        }
        let text = super::manifest_patch::patch_manifest(text, role, &plan.options)?;
        if known.as_ref() != Some(&text) {
            put(dir, role, &text)?;
        }
    }
    Ok(())
}

/// Replaces the address for which the manifests were written. etcd's manifest records it, and so is changed last.
fn readdress(dir: &Path, new: IpAddr) -> Result<(), Failure> {
    const NAMES: [&str; 4] = ["kube-apiserver.yaml", "kube-apiserver.yaml.old", "etcd.yaml.old", "etcd.yaml"];
    let texts = NAMES.map(|name| fs::read_to_string(dir.join(name)).ok());
    let Some(old) = texts.iter().rev().flatten().find_map(|text| advertised(text)).filter(|old| *old != new)
    else {
        return Ok(());
    };
    let flags = |address| {
        let url = |port| format!("=https://{}", SocketAddr::new(address, port));
        [
            format!("--advertise-address={address}\n"),
            format!("--advertise-client-urls{}", url(2379)),
            url(2380),
        ]
    };
    for (name, text) in NAMES.iter().zip(texts).filter_map(|(name, text)| Some((name, text?))) {
        let changes = flags(old).into_iter().zip(flags(new));
        replace(dir, name, &changes.fold(text, |text, (old, new)| text.replace(&old, &new)))?;
    }
    Ok(())
}

fn advertised(etcd_manifest: &str) -> Option<IpAddr> {
    let (_, value) = etcd_manifest.split_once("--advertise-client-urls=https://")?;
    Some(value.lines().next()?.trim_end_matches(['"', '\'']).parse::<SocketAddr>().ok()?.ip())
}

pub(super) fn put(dir: &Path, role: &str, text: &str) -> Result<(), Failure> {
    replace(dir, &format!("{role}.yaml"), text)
}

/// The kubelet never sees half of a manifest.
fn replace(dir: &Path, name: &str, text: &str) -> Result<(), Failure> {
    let fresh = dir.join(format!(".{name}"));
    fs::write(&fresh, text)?;
    fs::File::open(&fresh)?.sync_all()?;
    Ok(fs::rename(&fresh, dir.join(name))?)
}

/// Ends those of these roles that still run as static pods of an earlier start, and puts their manifests aside. Whether there were any.
pub(crate) async fn stop(machine: &MachineConfig, which: &[&str]) -> Result<bool, Failure> {
    let dir = machine.manifests();
    let mut roles = Vec::new();
    for role in which.iter().rev() {
        let path = dir.join(format!("{role}.yaml"));
        if path.exists() {
            fs::rename(&path, dir.join(format!("{role}.yaml.old")))?;
            roles.push(role);
        }
    }
    if roles.is_empty() || !host::is_root() {
        return Ok(!roles.is_empty());
    }
    let runtime = open_embedded(&machine.data_dir, &[machine.ranges.pods]).await?;
    for role in roles {
        end(&runtime, role, &machine.node_name()).await?;
    }
    Ok(true)
}

/// Ends the pod of this role in `kube-system`, if there is one, under whatever name the node had.
async fn end(runtime: &EmbeddedRuntime, role: &str, node: &str) -> Result<(), Failure> {
    for sandbox in runtime.sandboxes(&SandboxFilter::default()).await? {
        let is_ours = sandbox.pod.name == format!("{role}-{node}")
            || (sandbox.pod.name.starts_with(role) && sandbox.annotations.contains_key(PROGRAM));
        if sandbox.pod.namespace != "kube-system" || !is_ours {
            continue;
        }
        let filter = ContainerFilter { sandbox: Some(sandbox.id.clone()), ..ContainerFilter::default() };
        for container in runtime.containers(&filter).await? {
            runtime.stop_container(&container.id, GRACE, None).await?;
        }
        runtime.stop_sandbox(&sandbox.id).await?;
        runtime.remove_sandbox(&sandbox.id).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ha::Membership;
    use crate::static_pods::ROLES;
    use crate::static_pods::manifests::tests::plan;

    #[test]
    fn a_store_that_was_alone_gets_the_manifest_of_a_member() {
        let (dir, membership) = (tempfile::tempdir().expect("a directory"), Membership::example());
        let text = |name: &str| fs::read_to_string(dir.path().join(name)).expect(name);
        write(dir.path(), &plan("a"), &ROLES).expect("written");
        let alone = text("etcd.yaml");
        for _ in 0..2 {
            write(dir.path(), &Plan { membership: Some(&membership), ..plan("a") }, &ROLES).expect("written");
        }
        assert!(text("etcd.yaml").contains("--initial-cluster=one=https://192.0.2.1:2380"));
        assert_eq!(text("etcd-alone.yaml.old"), alone);
        assert!(text("etcd.yaml").contains("--initial-cluster-state=new"));
        let mut membership = membership;
        membership.votes = true;
        write(dir.path(), &Plan { membership: Some(&membership), ..plan("a") }, &ROLES).expect("written");
        assert!(text("etcd.yaml").contains("--initial-cluster-state=existing"));
    }

    #[test]
    fn manifests_follow_a_new_address() {
        let manifests = |addresses: &[&str]| {
            let (dir, mut membership) = (tempfile::tempdir().unwrap(), Membership::example());
            for address in addresses {
                membership.address = address.parse().unwrap();
                let plan = Plan {
                    membership: Some(&membership),
                    advertise_address: membership.address,
                    ..plan("a")
                };
                write(dir.path(), &plan, &ROLES).unwrap();
            }
            let text = ROLES
                .map(|role| fs::read_to_string(dir.path().join(format!("{role}.yaml"))).unwrap())
                .concat();
            Vec::from_iter(text.lines().filter(|line| !line.contains("cluster-token")).map(str::to_owned))
        };
        for [old, new] in
            [["192.0.2.1", "192.0.2.12"], ["127.0.0.1", "192.0.2.1"], ["2001:db8::1", "2001:db8::2"]]
        {
            assert_eq!(manifests(&[old, new]), manifests(&[new]));
        }
    }

    #[test]
    fn edited_manifests_stay_and_come_back() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().join(name);
        let text = |name: &str| fs::read_to_string(at(name)).expect(name);
        write(dir.path(), &plan("a"), &ROLES).expect("written");
        let (scheduler, edited) = (text("kube-scheduler.yaml"), text("etcd.yaml") + "# mine\n");
        fs::write(at("etcd.yaml.old"), &edited).expect("put aside");
        fs::remove_file(at("etcd.yaml")).expect("gone");
        write(dir.path(), &plan("b"), &ROLES).expect("written");
        assert_eq!(text("etcd.yaml"), edited.replace("program: a", "program: b"));
        assert_eq!(text("kube-scheduler.yaml"), scheduler.replace("program: a", "program: b"));
        assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), ROLES.len());
    }
}
