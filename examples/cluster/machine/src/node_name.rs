//! The first machine's node name: its host name at the first start, and kept from then on, since volumes and pods are bound to it.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::{host, json_file};
use serde::{Deserialize, Serialize};
use x509_parser::pem::parse_x509_pem;

use super::ha::Membership;
use super::{Flags, Store};

const FILE: &str = "node.json";

#[derive(Serialize, Deserialize)]
struct Record {
    name: String,
}

pub(super) fn parse(text: &str) -> Result<String, String> {
    let name = text.to_lowercase();
    kube_api_schema::names::dns1123_subdomain(&name).into_iter().next().map_or(Ok(name), Err)
}

/// Makes the name that of this process, and writes it down.
pub(super) fn settle(flags: &Flags) -> Result<(), Failure> {
    let name = chosen(flags)?;
    host::override_host_name(&name);
    json_file::write(&flags.data_dir.join(FILE), &Record { name })
}

/// Makes the name that of this process, for commands that start nothing.
pub(super) fn recall(flags: &Flags) {
    chosen(flags).iter().for_each(|name| host::override_host_name(name));
}

fn chosen(flags: &Flags) -> Result<String, Failure> {
    let (dir, file) = (&flags.data_dir, flags.data_dir.join(FILE));
    let stored = match Membership::read(dir)? {
        Some(membership) if flags.node_name.as_ref().is_some_and(|typed| *typed != membership.node) => {
            return Err(format!(
                "--node-name: the other control plane nodes know this machine as {}",
                membership.node
            )
            .into());
        }
        Some(membership) => Some(membership.node),
        None if flags.store == Store::Memory => None,
        None => json_file::read(&file)?.map(|Record { name }| name),
    };
    match (stored, &flags.node_name) {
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
    use clap::Parser;

    use super::*;
    use crate::pki;

    #[test]
    fn the_name_outlives_the_host_name() {
        let dir = tempfile::tempdir().unwrap();
        let flags = |more: &str| {
            Flags::parse_from(
                format!("cluster --data-dir {} {more}", dir.path().display()).split_whitespace(),
            )
        };
        assert_eq!(chosen(&flags("--node-name One")).unwrap(), "one");
        pki::kubelet_serving(&pki::open(&flags("")).unwrap(), "earlier", &[]).unwrap();
        std::fs::create_dir(dir.path().join("kubelet")).unwrap();
        assert_eq!(chosen(&flags("")).unwrap(), "earlier");
        json_file::write(&dir.path().join(FILE), &Record { name: "one".into() }).unwrap();
        assert_eq!(chosen(&flags("")).unwrap(), "one");
        assert!(chosen(&flags("--node-name two")).unwrap_err().to_string().contains("is the node one"));
        assert_eq!(chosen(&flags("--node-name two --store memory")).unwrap(), "two");
    }
}
