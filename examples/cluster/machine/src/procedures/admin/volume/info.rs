//! Reads the location of a volume's data from its PersistentVolume.

use kube_cluster_programs::table::format_table;
pub(super) use kube_ctrl::localpath::NODE_ANNOTATION;
use kube_ctrl::localpath::{DRIVER, PROVISIONER};
use serde_json::Value;

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";
/// The provisioner's annotation for the file of a sized volume.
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
        let node = volume["metadata"]["annotations"][NODE_ANNOTATION].as_str().or(pinned_host(volume));

        Self {
            name: name.to_owned(),
            claim: claim_ref(volume).map(|(namespace, name)| format!("{namespace}/{name}")),
            node: node.map(str::to_owned),
            location: location(volume).unwrap_or_else(|| "unknown".to_owned()),
        }
    }

    /// Formats volumes as `cluster volume list` prints them.
    pub fn table(volumes: &[Self]) -> String {
        format_table(["VOLUME", "CLAIM", "NODE", "LOCATION"], volumes.iter().map(Self::row))
    }

    fn row(&self) -> [String; 4] {
        let claim = self.claim.as_deref().unwrap_or("<none>");
        let node = self.node.as_deref().unwrap_or("<none>");
        [self.name.clone(), claim.to_owned(), node.to_owned(), self.location.clone()]
    }
}

/// Whether the built-in provisioner has created the volume.
pub(crate) fn is_built_in(volume: &Value) -> bool {
    volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] == PROVISIONER
}

/// Whether the volume is a disk image of the built-in CSI driver, and not a plain directory.
pub(crate) fn is_sized(volume: &Value) -> bool {
    volume["spec"]["csi"]["driver"] == DRIVER
}

/// Returns the namespace and the name of a volume's claim.
pub(super) fn claim_ref(volume: &Value) -> Option<(&str, &str)> {
    let claim = &volume["spec"]["claimRef"];
    Some((claim["namespace"].as_str()?, claim["name"].as_str()?))
}

/// Returns the host name to which a volume's node affinity pins it, if there is exactly one.
pub(crate) fn pinned_host(volume: &Value) -> Option<&str> {
    let term = only_item(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"])?;
    let expressions = term["matchExpressions"].as_array()?;
    let by_hostname = expressions
        .iter()
        .find(|expression| expression["key"] == HOSTNAME && expression["operator"] == "In")?;
    only_item(&by_hostname["values"])?.as_str()
}

fn only_item(list: &Value) -> Option<&Value> {
    match list.as_array()?.as_slice() {
        [item] => Some(item),
        _ => None,
    }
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
    if is_sized(volume) {
        // Releases that did not annotate the file had no other directory.
        return Some(format!("DATA_DIR/volumes/{handle}"));
    }
    Some(format!("CSI {} {handle}", spec["csi"]["driver"].as_str()?))
}
