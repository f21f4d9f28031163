//! Reads the location of a volume's data from its PersistentVolume.

use kube_cluster_programs::table::format_table;
use kube_ctrl::localpath::{DRIVER, PROVISIONER};
use serde_json::Value;

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";
/// The provisioner's annotations for a volume's node, and for the file of a sized volume.
pub(super) const NODE_ANNOTATION: &str = "kube-node/local-path-node";
pub(super) const FILE_ANNOTATION: &str = "kube-node/local-path-file";

/// A PersistentVolume, and the location of its data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VolumeInfo {
    /// The PersistentVolume's name.
    pub name: String,
    /// Its claim, as `NAMESPACE/NAME`.
    pub claim: Option<String>,
    /// The node to which it is pinned.
    pub node: Option<String>,
    /// A path on the node, an NFS export, or a CSI driver and its handle. The text is for people.
    pub location: String,
}

impl VolumeInfo {
    /// Describes a PersistentVolume, which is null if it is encrypted.
    pub(crate) fn new(name: &str, volume: &Value) -> Self {
        let claim = &volume["spec"]["claimRef"];
        let claim = claim["namespace"].as_str().zip(claim["name"].as_str());
        let node = volume["metadata"]["annotations"][NODE_ANNOTATION].as_str().or(pinned_host(volume));

        Self {
            name: name.to_owned(),
            claim: claim.map(|(namespace, name)| format!("{namespace}/{name}")),
            node: node.map(str::to_owned),
            location: location(volume).unwrap_or_else(|| "unknown".to_owned()),
        }
    }

    /// Formats volumes as `cluster volume list` prints them.
    pub fn table(volumes: &[Self]) -> String {
        let cell = |text: Option<String>| text.unwrap_or_else(|| "<none>".to_owned());
        let row = |volume: Self| [volume.name, cell(volume.claim), cell(volume.node), volume.location];
        format_table(["VOLUME", "CLAIM", "NODE", "LOCATION"], volumes.iter().cloned().map(row))
    }
}

pub(crate) fn is_built_in(volume: &Value) -> bool {
    volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] == PROVISIONER
}

pub(crate) fn is_sized(volume: &Value) -> bool {
    volume["spec"]["csi"]["driver"] == DRIVER
}

/// Returns the host name to which a volume's node affinity pins it, if there is exactly one.
pub(crate) fn pinned_host(volume: &Value) -> Option<&str> {
    let [term] = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"].as_array()?[..] else {
        return None;
    };

    let is_hostname = |expression: &&Value| expression["key"] == HOSTNAME && expression["operator"] == "In";
    let [host] = &term["matchExpressions"].as_array()?.iter().find(is_hostname)?["values"].as_array()?[..]
    else {
        return None;
    };
    host.as_str()
}

fn location(volume: &Value) -> Option<String> {
    if volume.is_null() {
        return Some("encrypted: see `cluster volume list`".to_owned());
    }

    let spec = &volume["spec"];
    let file = volume["metadata"]["annotations"][FILE_ANNOTATION].as_str();
    if let Some(path) = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str()).or(file) {
        return Some(path.to_owned());
    }
    if let Some(server) = spec["nfs"]["server"].as_str() {
        return Some(format!("NFS {server}:{}", spec["nfs"]["path"].as_str()?));
    }

    let handle = spec["csi"]["volumeHandle"].as_str()?;
    Some(match is_sized(volume) {
        // Releases that did not annotate the file had no other directory.
        true => format!("DATA_DIR/volumes/{handle}"),
        false => format!("CSI {} {handle}", spec["csi"]["driver"].as_str()?),
    })
}
