//! The first machine's node name: its host name at the first start, and kept from then on, since volumes and pods are bound to it.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::{host, json_file};
use serde::{Deserialize, Serialize};
use x509_parser::pem::parse_x509_pem;

use crate::ha::Membership;
use crate::{MachineConfig, Store};

const FILE: &str = "node.json";

#[derive(Serialize, Deserialize)]
struct Record {
    name: String,
}

/// Checks a node name, and returns it in lower case.
pub fn parse(text: &str) -> Result<String, String> {
    let name = text.to_lowercase();
    kube_api_schema::names::dns1123_subdomain(&name).into_iter().next().map_or(Ok(name), Err)
}

/// Sets the name, and saves it.
pub(crate) fn settle(machine: &mut MachineConfig) -> Result<(), Failure> {
    let name = chosen(machine)?;
    machine.node.name = Some(name.clone());
    json_file::write(&machine.data_dir.join(FILE), &Record { name })
}

/// Sets the name, for commands that start nothing.
pub(crate) fn recall(machine: &mut MachineConfig) {
    machine.node.name = machine.node.name.take().or_else(|| stored(&machine.data_dir).ok());
}

/// The name of the machine that has this data directory.
pub(crate) fn stored(dir: &Path) -> Result<String, Failure> {
    chosen(&MachineConfig::new(dir))
}

/// The name that an earlier start has saved.
pub(crate) fn recorded(dir: &Path) -> Result<Option<String>, Failure> {
    Ok(json_file::read(&dir.join(FILE))?.map(|Record { name }| name))
}

/// The name that earlier releases made of an unquoted one in the configuration file, if they read it as a number.
pub(crate) fn as_number(typed: &str) -> Option<String> {
    let value = serde_saphyr::from_str::<serde_json::Value>(typed).ok()?;
    value.is_number().then(|| value.to_string())
}

/// The name that a start would use.
pub(crate) fn chosen(machine: &MachineConfig) -> Result<String, Failure> {
    let (dir, file) = (&machine.data_dir, machine.data_dir.join(FILE));
    let stored = match Membership::read(dir)? {
        Some(membership) if machine.node.name.as_ref().is_some_and(|typed| *typed != membership.node) => {
            return Err(format!(
                "--node-name: the other control plane nodes know this machine as {}",
                membership.node
            )
            .into());
        }
        Some(membership) => Some(membership.node),
        None if machine.control_plane.store == Store::Memory => None,
        None => recorded(dir)?,
    };
    match (stored, &machine.node.name) {
        (Some(stored), Some(typed)) if stored != *typed => Err(format!(
            "--node-name {typed}: this machine is the node {stored}, to which its volumes and pods are bound. To give them up, remove {}",
            file.display()
        )
        .into()),
        (stored, typed) => Ok(stored.or(typed.clone()).or_else(|| certified(dir)).unwrap_or_else(host::host_name)),
    }
}

/// Versions that wrote no record have left the name in the certificate of the kubelet that ran here.
fn certified(dir: &Path) -> Option<String> {
    let text = std::fs::read(dir.join("pki/kubelet.crt")).ok().filter(|_| dir.join("kubelet").exists())?;
    let pem = parse_x509_pem(&text).ok()?.1;
    let certificate = pem.parse_x509().ok()?;
    let subject = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    subject.strip_prefix("system:node:").map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki;

    #[test]
    fn the_name_outlives_the_host_name() {
        let dir = tempfile::tempdir().unwrap();
        let machine = |name: Option<&str>| {
            MachineConfig::example(|machine| {
                (machine.data_dir, machine.node.name) = (dir.path().into(), name.map(Into::into))
            })
        };
        let mut in_memory = machine(Some("two"));
        in_memory.control_plane.store = Store::Memory;
        assert_eq!(chosen(&machine(Some("one"))).unwrap(), "one");
        pki::kubelet_serving(&pki::open(&machine(None)).unwrap(), "earlier", &[]).unwrap();
        std::fs::create_dir(dir.path().join("kubelet")).unwrap();
        assert_eq!(chosen(&machine(None)).unwrap(), "earlier");
        json_file::write(&dir.path().join(FILE), &Record { name: "one".into() }).unwrap();
        assert_eq!(chosen(&machine(None)).unwrap(), "one");
        assert!(chosen(&machine(Some("two"))).unwrap_err().to_string().contains("is the node one"));
        assert_eq!(chosen(&in_memory).unwrap(), "two");
    }
}
