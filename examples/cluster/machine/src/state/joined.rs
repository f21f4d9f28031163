//! The `joined.json` file, in which a joined machine saves its cluster's address and CA, and its own settings.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::json_file;
use kube_cluster_programs::logging::LogFlags;
use kube_node::internal::ClusterInfo;
use serde::{Deserialize, Serialize};

use super::fence::RecoveryEpoch;
use super::keys::short_hash;
use super::role::LeaveMarker;
use super::settings::PublishedSettings;
use crate::config::{ComponentOptions, ControlPlaneConfig, JoinRequest, MachineConfig, NodeConfig};

pub(super) const FILE: &str = "joined.json";
const MAX_USED_INPUTS: usize = 8;

/// The persisted state of a node that has joined a cluster (`joined.json`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JoinRecord {
    /// The URL of the API server through which the node joined, as `https://HOST:PORT`.
    pub(crate) server: String,
    /// The API servers seen since the join, most recent first.
    #[serde(default)]
    pub(crate) others: Vec<String>,
    /// The epoch of the latest quorum recovery or restore that this node has seen. The node rejects API
    /// servers that predate it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recovery: Option<RecoveryEpoch>,
    /// The cluster CA bundle, in PEM format.
    pub(crate) ca: String,
    pub(crate) node_name: String,
    #[serde(flatten)]
    node: NodeConfig,
    #[serde(default, rename = "options")]
    roles: ComponentOptions,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    log: Option<LogFlags>,
    pub(crate) settings: PublishedSettings,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) departure: Option<LeaveMarker>,
    /// The digests of the latest join inputs that the machine has used. Empty if an earlier release ran last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    used_inputs: Vec<String>,
}

/// Whether a joined machine has used the address, token and CA hash of a request before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputStatus {
    New,
    Used,
    /// An earlier release ran last, and kept no record of its input.
    Unknown,
}

/// Returns the log flags of a joined machine's last start. An unreadable record is left for the start to report.
pub fn saved_log_flags(data_dir: &Path) -> LogFlags {
    JoinRecord::read(data_dir).ok().flatten().and_then(|joined| joined.log).unwrap_or_default()
}

impl JoinRecord {
    pub(crate) fn new(info: ClusterInfo, settings: PublishedSettings, machine: &MachineConfig) -> Self {
        let record = Self {
            server: info.server,
            others: Vec::new(),
            recovery: None,
            ca: info.ca_pem,
            node_name: machine.node_name(),
            node: NodeConfig::default(),
            roles: ComponentOptions::default(),
            log: None,
            settings,
            departure: None,
            used_inputs: Vec::new(),
        };
        record.with_settings(machine)
    }

    /// Merges in the node and component settings that `machine` sets, and this process's log flags.
    fn with_settings(self, machine: &MachineConfig) -> Self {
        Self {
            node: NodeConfig { name: None, ..machine.node.or(self.node) },
            roles: machine.roles.or(self.roles),
            log: LogFlags::active().filter(|log| *log != LogFlags::default()).or(self.log),
            ..self
        }
    }

    /// Merges in the settings of a later start. Fails if they specify a different node name.
    pub(crate) fn updated_from(self, machine: &MachineConfig) -> Result<Self, Failure> {
        if machine.node.name.as_ref().is_some_and(|other| *other != self.node_name) {
            let dir = machine.data_dir.display();
            let name = &self.node_name;
            let server = &self.server;
            return Err(ErrorKind::InvalidConfig.because(format!(
                "{dir} belongs to the node {name} of {server}: `cluster leave` ends that"
            )));
        }

        Ok(self.with_settings(machine))
    }

    /// Returns whether the machine has used this address, token and CA hash before.
    pub(crate) fn input_status(&self, request: &JoinRequest) -> InputStatus {
        if self.used_inputs.is_empty() {
            InputStatus::Unknown
        } else if self.used_inputs.contains(&input_digest(request)) {
            InputStatus::Used
        } else {
            InputStatus::New
        }
    }

    pub(crate) fn mark_used(&mut self, request: &JoinRequest) {
        if self.input_status(request) == InputStatus::Used {
            return;
        }

        // The first input stays, because it is the one that a config file is likely to keep.
        if self.used_inputs.len() >= MAX_USED_INPUTS {
            self.used_inputs.remove(1);
        }
        self.used_inputs.push(input_digest(request));
    }

    pub(crate) fn node(&self) -> &NodeConfig {
        &self.node
    }

    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        json_file::read(&dir.join(FILE))
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        json_file::write(&dir.join(FILE), self)
    }

    /// Edits the record on disk, whose fields belong to several tasks.
    pub(crate) fn update(dir: &Path, edit: impl FnOnce(&mut Self)) -> Result<(), Failure> {
        static UPDATING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _guard = UPDATING.lock();
        let Some(before) = Self::read(dir)? else { return Ok(()) };

        let mut joined = before.clone();
        edit(&mut joined);
        if joined == before { Ok(()) } else { joined.write(dir) }
    }

    pub(crate) fn forget(dir: &Path) -> Result<(), Failure> {
        json_file::remove(&dir.join(FILE))
    }

    /// Applies the saved node settings and the settings inherited from the cluster to `machine`.
    pub(crate) fn apply(&self, machine: MachineConfig) -> MachineConfig {
        let MachineConfig { data_dir, keeps_settings, maintenance, max_grace_period, backends, .. } = machine;
        MachineConfig {
            data_dir,
            node: NodeConfig { name: Some(self.node_name.clone()), ..self.node.clone() },
            control_plane: ControlPlaneConfig::default(),
            roles: self.roles.clone(),
            ranges: self.settings.ranges().into(),
            cluster: self.settings.settings().into(),
            keeps_settings,
            maintenance,
            max_grace_period,
            backends,
            serves_rancher_classes: machine.serves_rancher_classes,
        }
    }

    #[cfg(test)]
    pub(crate) fn example() -> Self {
        serde_json::from_str(tests::SNAPSHOT).unwrap()
    }
}

/// Covers only the token's ID, which is no secret.
fn input_digest(request: &JoinRequest) -> String {
    let address = request.address.as_deref().unwrap_or_default();
    let token = request.token.as_ref().map(|token| token.id()).unwrap_or_default();
    let hash = request.ca_hash.map(|hash| hash.to_string()).unwrap_or_default();
    short_hash(format!("{address} {token} {hash}").as_bytes())
}

/// Whether the machine with this data directory has joined a cluster, and so is started by [`join`](crate::join()).
pub fn has_joined(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::{BuiltinComponent, RuntimeChoice};

    pub(super) const SNAPSHOT: &str = include_str!("../../snapshots/joined.json");

    #[test]
    fn joined_record_matches_snapshot() {
        let joined: JoinRecord = serde_json::from_str(SNAPSHOT).unwrap();
        assert_eq!(json!(joined), SNAPSHOT.parse::<Value>().unwrap());
        let machine = joined.apply(MachineConfig::new("/data"));
        assert_eq!(
            (machine.node_name().as_str(), machine.runtime(), machine.kubelet_port()),
            ("two", RuntimeChoice::Fake, 10251)
        );
        assert_eq!(
            (&machine.settings().disable[..], machine.settings().pod_network.to_string()),
            (&[BuiltinComponent::Dns][..], "vxlan".into())
        );
        let again =
            JoinRecord::new(ClusterInfo::new(&joined.server, &joined.ca), joined.settings.clone(), &machine);
        assert_eq!(JoinRecord { others: joined.others.clone(), ..again }, joined);
    }

    #[test]
    fn join_log_flags_persist_across_start_without_them() {
        let dir = tempfile::tempdir().unwrap();
        let mut record = json!(JoinRecord::example());
        assert_eq!(saved_log_flags(dir.path()), LogFlags::default());
        record["log"] = json!({"logFormat": "json"});
        let joined: JoinRecord = serde_json::from_value(record).unwrap();
        joined.updated_from(&MachineConfig::example(|_| {})).unwrap().write(dir.path()).unwrap();
        assert_eq!(saved_log_flags(dir.path()).arguments_for("etcd"), ["--log-format=json"]);
    }

    #[test]
    fn join_setting_persists_until_overridden() {
        let joined = JoinRecord::example();
        let again =
            |change: fn(&mut MachineConfig)| joined.clone().updated_from(&MachineConfig::example(change));
        assert_eq!(again(|_| {}).unwrap(), joined);
        let machine = again(|machine| machine.node.kubelet_port = Some(10250))
            .unwrap()
            .apply(MachineConfig::new("/data"));
        assert_eq!((machine.runtime(), machine.kubelet_port()), (RuntimeChoice::Fake, 10250));
        let error = again(|machine| machine.node.name = Some("three".into())).unwrap_err().to_string();
        assert!(error.contains("/data belongs to the node two of https://192.0.2.1:6443"), "{error}");
    }
}
