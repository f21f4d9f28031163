//! Manages the static pod manifest directory: writes manifests, updates them as the cluster's setup changes,
//! and moves them aside.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::last_pod_network;
use kube_cluster_programs::node_role::open_embedded;
use kube_node::adapter::cri::CriRuntime;
use kube_node::seam::{ContainerFilter, Runtime, SandboxFilter};

use super::manifests::{ETCD_CLIENT_PORT, ETCD_PEER_PORT, ManifestParams, with_build_annotation};
use super::{PROGRAM, ROLES, Role, generated_flags, host_paths, manifest_patch, proxy_variables, revision};
use crate::config;
use crate::host::local_node::LocalNode;
use crate::state::last_runtime::LastRuntime;

/// The termination grace period of a control plane container.
const TERMINATION_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Writes the manifests of these components. An existing manifest, or one that was moved aside, keeps its
/// manual edits.
pub(super) fn write(dir: &Path, plan: &ManifestParams<'_>, roles: &[Role]) -> Result<(), Failure> {
    fs::create_dir_all(dir)?;
    update_address(dir, plan.advertise_address)?;

    for &role in roles {
        write_manifest(dir, plan, role)?;
    }
    Ok(())
}

fn write_manifest(dir: &Path, plan: &ManifestParams<'_>, role: Role) -> Result<(), Failure> {
    let path = dir.join(format!("{role}.yaml"));
    let aside = dir.join(format!("{role}.yaml.old"));
    if !path.exists() && aside.exists() {
        fs::rename(&aside, &path)?;
    }

    let existing = match fs::read_to_string(&path) {
        Ok(text) => Some(text),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(format!("{}: {error}", path.display()).into()),
    };
    let text = match &existing {
        // The manifest is for a standalone etcd, so replace it with one for a cluster member.
        Some(text)
            if role == Role::Etcd && plan.membership.is_some() && !text.contains("--listen-peer-urls") =>
        {
            fs::write(dir.join("etcd-alone.yaml.old"), text)?;
            plan.manifest(role)?
        }
        Some(text) => text.clone(),
        None => plan.manifest(role)?,
    };
    let text = apply_config(&text, plan, role)?;

    // Rewriting the YAML drops its comments, so the user gets a copy that has them.
    if let Some(old) = &existing
        && loses_comments(old, &text)
    {
        replace_atomically(dir, &format!("{role}-commented.yaml.old"), old)?;
    }

    if existing.as_ref() != Some(&text) {
        put(dir, role, &text)?;
    }
    Ok(())
}

/// Brings a manifest up to date with this start's binary and configuration.
fn apply_config(text: &str, plan: &ManifestParams<'_>, role: Role) -> Result<String, Failure> {
    let mut text = with_build_annotation(text, &revision::compute(plan.data_dir, role, plan.program));

    // Switch `--initial-cluster-state` away from `new`, or an etcd member that lost its data would bootstrap a
    // second cluster.
    if plan.membership.is_some_and(|membership| membership.votes) {
        text = text.replace("--initial-cluster-state=new", "--initial-cluster-state=existing");
    }

    let text = manifest_patch::patch_manifest(text, role, &plan.options)?;
    let text = generated_flags::update(text, role, plan)?;
    let text = proxy_variables::update(text, role, plan)?;
    host_paths::update(text, plan.data_dir)
}

fn loses_comments(old: &str, new: &str) -> bool {
    new.matches('#').count() < old.matches('#').count()
}

/// Replaces the advertise address in the manifests. etcd's manifest is the record of the old address, so it
/// is updated last.
fn update_address(dir: &Path, new: IpAddr) -> Result<(), Failure> {
    const NAMES: [&str; 4] = ["kube-apiserver.yaml", "kube-apiserver.yaml.old", "etcd.yaml.old", "etcd.yaml"];

    // Some of the files are missing, because a manifest is either in place or moved aside.
    let mut manifests = Vec::new();
    for name in NAMES {
        if let Ok(text) = fs::read_to_string(dir.join(name)) {
            manifests.push((name, text));
        }
    }

    let Some(old) = manifests.iter().rev().find_map(|(_, text)| advertised_address(text)) else {
        return Ok(());
    };
    if old == new {
        return Ok(());
    }

    for (name, mut text) in manifests {
        for (from, to) in address_patterns(old).iter().zip(&address_patterns(new)) {
            text = text.replace(from, to);
        }
        replace_atomically(dir, name, &text)?;
    }
    Ok(())
}

/// Returns the pieces of a manifest's text that contain the advertise address.
fn address_patterns(address: IpAddr) -> [String; 3] {
    [
        format!("--advertise-address={address}\n"),
        format!("--advertise-client-urls=https://{}", SocketAddr::new(address, ETCD_CLIENT_PORT)),
        format!("=https://{}", SocketAddr::new(address, ETCD_PEER_PORT)),
    ]
}

fn advertised_address(etcd_manifest: &str) -> Option<IpAddr> {
    let (_, rest) = etcd_manifest.split_once("--advertise-client-urls=https://")?;
    let value = rest.lines().next()?.trim_end_matches(['"', '\'']);
    let address: SocketAddr = value.parse().ok()?;
    Some(address.ip())
}

pub(super) fn put(dir: &Path, role: Role, text: &str) -> Result<(), Failure> {
    replace_atomically(dir, &format!("{role}.yaml"), text)
}

/// Replaces a manifest atomically, so that the kubelet never reads a partial file.
fn replace_atomically(dir: &Path, name: &str, text: &str) -> Result<(), Failure> {
    Ok(kube_shared_base::file::replace(&dir.join(name), 0o666, text.as_bytes())?)
}

/// Returns the components whose manifest an earlier start has written. A user's own can have the same name.
pub(crate) fn generated_roles(dir: &Path) -> Vec<Role> {
    ROLES.into_iter().filter(|&role| is_generated(dir, role)).collect()
}

fn is_generated(dir: &Path, role: Role) -> bool {
    fs::read_to_string(dir.join(format!("{role}.yaml"))).is_ok_and(|text| text.contains(PROGRAM))
}

/// Stops these components' static pods from an earlier start, and moves their manifests aside. Returns
/// whether there were any manifests.
pub(crate) async fn stop(node: &LocalNode, components: &[Role]) -> Result<bool, Failure> {
    let dir = node.manifests();
    let mut roles = Vec::new();

    // The components are listed in dependency order, so each one stops before those that it depends on.
    for &role in components.iter().rev() {
        let path = dir.join(format!("{role}.yaml"));
        if path.exists() {
            fs::rename(&path, dir.join(format!("{role}.yaml.old")))?;
            roles.push(role);
        }
    }
    if roles.is_empty() {
        return Ok(false);
    }

    // Only root can open the runtimes in which static pods run.
    if host::is_root() {
        let runtime = open_last_runtime(node).await?;
        for role in roles {
            stop_pod(&*runtime, role, &node.name).await?;
        }
    }
    Ok(true)
}

/// Opens the runtime of the last start, which has the pods even if this start uses another one.
async fn open_last_runtime(node: &LocalNode) -> Result<Box<dyn Runtime>, Failure> {
    let last = LastRuntime::read(&node.data_dir);
    if let Some(LastRuntime::Known(config::RuntimeChoice::Cri(socket))) = last {
        return Ok(Box::new(CriRuntime::connect(&socket).await?));
    }

    let network = last_pod_network(&node.data_dir, &[node.ranges.pods])?;
    Ok(Box::new(open_embedded(&node.data_dir, network).await?))
}

/// Stops and removes this component's pod in `kube-system`, if there is one, even if the node had a different name.
async fn stop_pod(runtime: &dyn Runtime, role: Role, node: &str) -> Result<(), Failure> {
    for sandbox in runtime.sandboxes(&SandboxFilter::default()).await? {
        // A static pod's name ends in that of its node. Under another node name, the annotation shows that it is ours.
        let is_component_pod = sandbox.pod.name == format!("{role}-{node}")
            || (sandbox.pod.name.starts_with(role.name()) && sandbox.annotations.contains_key(PROGRAM));
        if sandbox.pod.namespace != "kube-system" || !is_component_pod {
            continue;
        }

        let filter = ContainerFilter { sandbox: Some(sandbox.id.clone()), ..ContainerFilter::default() };
        for container in runtime.containers(&filter).await? {
            runtime.stop_container(&container.id, TERMINATION_GRACE_PERIOD, None).await?;
        }

        runtime.stop_sandbox(&sandbox.id).await?;
        runtime.remove_sandbox(&sandbox.id).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::components::static_pods::manifests::tests::plan;
    use crate::state::membership::ControlPlaneMembership;

    #[test]
    fn standalone_etcd_manifest_is_replaced_by_member_manifest() {
        let dir = tempfile::tempdir().expect("a directory");
        let membership = ControlPlaneMembership::example();
        let text = |name: &str| fs::read_to_string(dir.path().join(name)).expect(name);
        write(dir.path(), &plan("a"), &ROLES).expect("written");
        let alone = text("etcd.yaml");
        for _ in 0..2 {
            write(dir.path(), &ManifestParams { membership: Some(&membership), ..plan("a") }, &ROLES)
                .expect("written");
        }
        assert!(text("etcd.yaml").contains("--initial-cluster=one=https://192.0.2.1:2380"));
        assert_eq!(text("etcd-alone.yaml.old"), alone);
        assert!(text("etcd.yaml").contains("--initial-cluster-state=new"));
        let mut membership = membership;
        membership.votes = true;
        write(dir.path(), &ManifestParams { membership: Some(&membership), ..plan("a") }, &ROLES)
            .expect("written");
        assert!(text("etcd.yaml").contains("--initial-cluster-state=existing"));
    }

    #[test]
    fn user_manifest_with_name_of_component_is_not_generated() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &plan("a"), &[Role::Scheduler]).unwrap();
        fs::write(dir.path().join("etcd.yaml"), "kind: Pod").unwrap();
        assert_eq!(generated_roles(dir.path()), [Role::Scheduler]);
    }

    #[test]
    fn manifests_are_updated_after_address_change() {
        let manifests = |addresses: &[&str]| {
            let dir = tempfile::tempdir().unwrap();
            let mut membership = ControlPlaneMembership::example();
            for address in addresses {
                membership.address = address.parse().unwrap();
                let plan = ManifestParams {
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
    fn manual_manifest_edits_survive_upgrade_and_static_pod_stop() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().join(name);
        let text = |name: &str| fs::read_to_string(at(name)).expect(name);
        write(dir.path(), &plan("a"), &ROLES).expect("written");
        let scheduler = text("kube-scheduler.yaml");
        let edited = text("etcd.yaml") + "# mine\n";
        fs::write(at("etcd.yaml.old"), &edited).expect("put aside");
        fs::remove_file(at("etcd.yaml")).expect("gone");
        write(dir.path(), &plan("b"), &ROLES).expect("written");
        assert_eq!(text("etcd.yaml"), edited.replace("program: a", "program: b"));
        assert_eq!(text("kube-scheduler.yaml"), scheduler.replace("program: a", "program: b"));
        assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), ROLES.len());
    }
}
