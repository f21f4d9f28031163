//! The node name of the machine that creates the cluster. It defaults to the host name at the first start and
//! is then persisted, because volumes and pods are bound to it.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::{host, json_file};
use serde::{Deserialize, Serialize};
use x509_parser::pem::parse_x509_pem;

use super::membership::ControlPlaneMembership;
use crate::config::{MachineConfig, StoreChoice};

const FILE: &str = "node.json";

#[derive(Serialize, Deserialize)]
struct NodeNameRecord {
    name: String,
}

/// Resolves the node name and persists it.
pub(crate) fn resolve_and_save(machine: &MachineConfig) -> Result<String, Failure> {
    let record = NodeNameRecord { name: resolve(machine)? };
    json_file::write(&machine.data_dir.join(FILE), &record)?;
    Ok(record.name)
}

/// Fills in the node name from the data directory without persisting it, for commands that start nothing.
pub(crate) fn apply(mut machine: MachineConfig) -> MachineConfig {
    machine.node.name = machine.node.name.take().or_else(|| stored(&machine.data_dir).ok());
    machine
}

/// Returns the node name of the machine with this data directory.
pub(crate) fn stored(dir: &Path) -> Result<String, Failure> {
    resolve(&MachineConfig::new(dir))
}

/// Returns the node name that an earlier start saved.
pub(crate) fn recorded(dir: &Path) -> Result<Option<String>, Failure> {
    Ok(json_file::read(&dir.join(FILE))?.map(|NodeNameRecord { name }| name))
}

/// Returns the node name that a start would use.
pub(crate) fn resolve(machine: &MachineConfig) -> Result<String, Failure> {
    let dir = &machine.data_dir;
    let requested = machine.node.name.as_deref();

    if let Some(membership) = ControlPlaneMembership::read(dir)? {
        if requested.is_some_and(|requested| requested != membership.node) {
            return Err(ErrorKind::InvalidConfig.because(format!(
                "--node-name: the other control plane nodes know this machine as {}",
                membership.node
            )));
        }
        return Ok(membership.node);
    }

    // With an in-memory store, nothing is bound to the name of an earlier start.
    let stored = if machine.control_plane.store == StoreChoice::Memory { None } else { recorded(dir)? };

    let Some(requested) = requested else {
        return match stored.or_else(|| from_kubelet_certificate(dir)) {
            Some(name) => Ok(name),
            None => from_host_name(machine),
        };
    };

    // An earlier release may have saved an invalid name, under which the node never registered.
    if let Some(stored) = stored
        && stored != requested
        && machine.check_node_name(&stored).is_ok()
    {
        return Err(ErrorKind::InvalidConfig.because(format!(
            "--node-name {requested}: this machine is the node {stored}, to which its volumes and pods are bound. \
             To give them up, remove {}",
            dir.join(FILE).display()
        )));
    }
    Ok(requested.to_owned())
}

fn from_host_name(machine: &MachineConfig) -> Result<String, Failure> {
    let name = host::host_name();
    machine
        .check_node_name(&name)
        .map_err(|cause| format!("the host name {cause}: set --node-name"))
        .with_kind(ErrorKind::InvalidConfig)?;
    Ok(name)
}

/// Reads the node name from the kubelet's certificate, for data directories of releases that did not save the name.
fn from_kubelet_certificate(dir: &Path) -> Option<String> {
    if !dir.join("kubelet").exists() {
        return None;
    }

    let text = kube_shared_base::text::read(dir.join("pki/kubelet.crt")).ok()?;
    let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let subject = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    subject.strip_prefix("system:node:").map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::pki;

    #[test]
    fn node_name_persists_across_host_name_change() {
        let dir = tempfile::tempdir().unwrap();
        let machine = |name: Option<&str>| {
            MachineConfig::example(|machine| {
                (machine.data_dir, machine.node.name) = (dir.path().into(), name.map(Into::into))
            })
        };
        let mut in_memory = machine(Some("two"));
        in_memory.control_plane.store = StoreChoice::Memory;
        assert_eq!(resolve(&machine(Some("one"))).unwrap(), "one");
        pki::kubelet_serving(&pki::open(dir.path()).unwrap(), "earlier", &[]).unwrap();
        std::fs::create_dir(dir.path().join("kubelet")).unwrap();
        assert_eq!(resolve(&machine(None)).unwrap(), "earlier");
        json_file::write(&dir.path().join(FILE), &NodeNameRecord { name: "one".into() }).unwrap();
        assert_eq!(resolve(&machine(None)).unwrap(), "one");
        assert!(resolve(&machine(Some("two"))).unwrap_err().to_string().contains("is the node one"));
        assert_eq!(resolve(&in_memory).unwrap(), "two");
    }

    #[test]
    fn unusable_saved_node_name_can_be_replaced() {
        let dir = tempfile::tempdir().unwrap();
        json_file::write(&dir.path().join(FILE), &NodeNameRecord { name: "my_laptop".into() }).unwrap();

        let mut machine = MachineConfig::new(dir.path());
        assert_eq!(resolve(&machine).unwrap(), "my_laptop");
        machine.node.name = Some("laptop".into());
        assert_eq!(resolve(&machine).unwrap(), "laptop");
    }
}
