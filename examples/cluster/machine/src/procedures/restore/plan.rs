//! Plans the steps of a restore. Does no I/O.

use std::fmt;

use kube_cluster_programs::failure::Refusal;

use super::config_file::{ConfigFileSummary, JOIN_KEYS};
use crate::components::ha::peers::{self, ControlPlanePeer};

#[derive(Clone, Debug, Default)]
pub(super) struct RestorePlanInput {
    pub(super) role: RestoreTargetKind,
    /// Whether the machine is a node of a named cluster.
    pub(super) is_named_node: bool,
    pub(super) is_etcd_member: bool,
    /// This machine's node name, if it has ever been a node.
    pub(super) node_name: Option<String>,
    pub(super) host_name: String,
    pub(super) store: StoreKind,
    /// The state of this program's own store, if it has one. The objects are then restored there.
    pub(super) custom_store: Option<CustomStoreFacts>,
    /// Whether the machine has a CA. `ca_differs` tells whether that CA differs from the backup's.
    pub(super) has_ca: bool,
    pub(super) ca_differs: bool,
    /// The keys of the machine's own `config.yaml`.
    pub(super) config: Option<ConfigFileSummary>,
    /// The corrupt files that would prevent the restored cluster from starting.
    pub(super) damaged: Vec<&'static str>,
    /// The backup's metadata, or `None` for a plain etcd snapshot.
    pub(super) backup: Option<BackupMetadata>,
    pub(super) preflight: PreflightResults,
    pub(super) force: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum RestoreTargetKind {
    /// The machine has not joined a cluster: it is new, or it created its cluster.
    #[default]
    Founder,
    /// A control plane node that is started by `cluster join`, including after an earlier restore.
    JoinedControlPlane,
    Worker,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum StoreKind {
    /// The store is in the data directory, or does not exist yet.
    #[default]
    Local,
    /// The last start used an external etcd, or a binary with a custom store.
    External,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CustomStoreFacts {
    pub(super) contents: StoreContents,
    pub(super) can_raise_revision: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum StoreContents {
    Empty,
    UnfinishedRestore,
    Keys,
    /// A dry run does not open the store beside a running machine.
    Unknown,
}

pub(super) const REVISION_RISK: &str = "this program's own store cannot raise its revision, so resourceVersions may \
    repeat, and a client from before the restore may miss changes or overwrite newer objects: restart every node and \
    every pod that uses the API";

#[derive(Clone, Debug, Default)]
pub(super) struct BackupMetadata {
    /// The node on which the backup was taken.
    pub(super) node: String,
    pub(super) config: Option<ConfigFileSummary>,
    pub(super) has_addons: bool,
}

/// The results of the preflight checks, which `--force` skips.
#[derive(Clone, Debug, Default)]
pub(super) struct PreflightResults {
    /// The other voters in the local etcd member's list.
    pub(super) members: Vec<ControlPlanePeer>,
    /// The API servers that the backup lists and that respond.
    pub(super) servers: Vec<ControlPlanePeer>,
    /// The error that left `members` or `servers` incomplete.
    pub(super) unknown: Option<String>,
    /// A description of an overlap between the cluster's CIDRs and the host's networks.
    pub(super) overlap: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum RestoreStep {
    ExpectStore,
    KeepNodeName(String),
    KeepJoinSettings,
    /// Keeps the machine's `config.yaml`, and moves the backup's aside.
    KeepOwnConfig,
    CommentOutOwnKeys(Vec<&'static str>),
    CommentOutBackupKeys(Vec<&'static str>),
    StopStaticPods,
    SetStoreAside,
    SetMembershipAside,
    SetDamagedAside(Vec<&'static str>),
    AdvanceEpoch,
    Install,
    ResetState,
    FillCustomStore,
    RecordCustomStore,
    ReleaseCustomStore,
}

/// Plans a restore that is safe to interrupt. Until the store is moved aside, the machine starts unchanged.
/// From then until the backup is installed, it refuses to start.
///
/// A custom store is filled first, so that a failure there leaves the data directory unchanged. No machine starts on
/// it until the last step. `store/` stays in place then, because it may be the custom store's directory.
pub(super) fn plan(facts: &RestorePlanInput) -> Result<Vec<RestoreStep>, Refusal> {
    if let Some(custom) = facts.custom_store {
        check_empty(custom.contents)?;
    }
    if facts.is_named_node {
        check_named_node(facts)?;
    }
    if !facts.force {
        check_unforced(facts)?;
    }

    let is_custom = facts.custom_store.is_some();
    let mut steps = vec![if is_custom { RestoreStep::FillCustomStore } else { RestoreStep::ExpectStore }];
    if let Some(name) = &facts.node_name {
        steps.push(RestoreStep::KeepNodeName(name.clone()));
    }
    if facts.role != RestoreTargetKind::Founder {
        steps.push(RestoreStep::KeepJoinSettings);
    }
    steps.extend(config_steps(facts));

    steps.push(RestoreStep::StopStaticPods);
    steps.push(if is_custom { RestoreStep::RecordCustomStore } else { RestoreStep::SetStoreAside });
    steps.push(RestoreStep::SetMembershipAside);
    if !facts.damaged.is_empty() {
        steps.push(RestoreStep::SetDamagedAside(facts.damaged.clone()));
    }
    // Without a CA no fencing is needed: the first start creates a new CA, which no former node has.
    if facts.will_have_ca() {
        steps.push(RestoreStep::AdvanceEpoch);
    }

    steps.push(RestoreStep::Install);
    steps.push(if is_custom { RestoreStep::ReleaseCustomStore } else { RestoreStep::ResetState });
    Ok(steps)
}

fn check_empty(contents: StoreContents) -> Result<(), Refusal> {
    let cause = match contents {
        StoreContents::Empty | StoreContents::UnfinishedRestore => return Ok(()),
        StoreContents::Keys => "is not empty",
        StoreContents::Unknown => "may be in use",
    };
    Err(Refusal::Final(format!(
        "this program's own store {cause}; nothing was changed: stop every machine that uses it, and give the \
         program an empty store"
    )))
}

/// The other nodes of a named cluster start with this one, and cannot leave and join again.
fn check_named_node(facts: &RestorePlanInput) -> Result<(), Refusal> {
    let cause = match facts.role {
        RestoreTargetKind::Worker => "on a worker",
        _ if facts.is_etcd_member => "if it has several control plane nodes",
        _ if facts.ca_differs => "from a backup with another CA",
        _ => return Ok(()),
    };
    Err(Refusal::Final(format!(
        "a named cluster cannot be restored {cause}; nothing was changed: restore into another --data-dir"
    )))
}

/// Runs the checks that `--force` skips.
fn check_unforced(facts: &RestorePlanInput) -> Result<(), Refusal> {
    if facts.role == RestoreTargetKind::Worker {
        let message = "this machine is a worker, and a restore would found a second cluster with the same CA; \
                       nothing was changed: restore on a control plane node, or run `cluster leave --force` first, \
                       or use --force";
        return Err(Refusal::NeedsForce(message.into()));
    }

    // An interrupted restore into a custom store may have recorded the external store itself.
    let is_repeated =
        facts.custom_store.is_some_and(|custom| custom.contents == StoreContents::UnfinishedRestore);
    if facts.store == StoreKind::External && facts.ca_differs && !is_repeated {
        let message = "this cluster's objects are in an external etcd or another program's store, and the backup \
                       would replace its CA; nothing was changed: restore into another --data-dir, or use --force";
        return Err(Refusal::NeedsForce(message.into()));
    }

    let PreflightResults { members, servers, unknown, overlap } = &facts.preflight;
    peers::check_restore(members)?;
    peers::check_restore(servers)?;
    if let Some(error) = unknown {
        return Err(Refusal::NeedsForce(format!(
            "cannot tell whether the other control plane nodes run ({error}): stop them, and use --force"
        )));
    }
    if let Some(conflict) = overlap {
        return Err(Refusal::NeedsForce(format!(
            "{conflict}; nothing was changed: restore on another network, or use --force"
        )));
    }

    if facts.may_repeat_revisions() {
        return Err(Refusal::NeedsForce(format!(
            "{REVISION_RISK}; nothing was changed: implement Maintenance::raise_revision, or use --force"
        )));
    }
    Ok(())
}

/// Plans which `config.yaml` the machine will have, and the removal of the keys with which it could not start.
fn config_steps(facts: &RestorePlanInput) -> Vec<RestoreStep> {
    let mut steps = Vec::new();
    if let Some(restored) = facts.restored_config() {
        let keys = restored.incompatible_keys(facts.node_name.as_deref());
        if !keys.is_empty() {
            steps.push(RestoreStep::CommentOutBackupKeys(keys));
        }
        return steps;
    }

    if facts.backup.as_ref().is_some_and(|backup| backup.config.is_some()) {
        steps.push(RestoreStep::KeepOwnConfig);
    }
    if let Some(own) = &facts.config {
        let keys: Vec<_> = JOIN_KEYS.into_iter().filter(|key| own.has(key)).collect();
        if !keys.is_empty() {
            steps.push(RestoreStep::CommentOutOwnKeys(keys));
        }
    }
    steps
}

impl RestorePlanInput {
    pub(super) fn may_repeat_revisions(&self) -> bool {
        self.custom_store.is_some_and(|custom| !custom.can_raise_revision)
    }

    pub(super) fn will_have_ca(&self) -> bool {
        self.has_ca || self.backup.is_some()
    }

    /// Returns the backup's `config.yaml` if it will be installed.
    fn restored_config(&self) -> Option<&ConfigFileSummary> {
        // `cluster join` cannot read the config of the machine that created the cluster.
        if self.role != RestoreTargetKind::Founder {
            return None;
        }

        // A machine's own config file is replaced only by one from its own backup.
        let backup = self.backup.as_ref()?;
        let is_own_backup = self.node_name.as_ref() == Some(&backup.node);
        if self.config.is_some() && !is_own_backup {
            return None;
        }
        backup.config.as_ref()
    }

    /// Returns this machine's node name after the restore, unless a flag overrides it.
    pub(super) fn future_node_name(&self) -> &str {
        let configured =
            self.restored_config().or(self.config.as_ref()).and_then(|config| config.node_name.as_ref());
        self.node_name.as_ref().or(configured).unwrap_or(&self.host_name)
    }
}

impl fmt::Display for RestoreStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ExpectStore => {
                f.write_str("make a start without a store fail, rather than found a new cluster")
            }
            Self::KeepNodeName(name) => write!(f, "keep the node name {name}"),
            Self::KeepJoinSettings => f.write_str("keep the settings of `cluster join`"),
            Self::KeepOwnConfig => {
                f.write_str("keep this machine's configuration instead of the backup's config.yaml")
            }
            Self::CommentOutOwnKeys(keys) => write!(f, "comment out {} in config.yaml", keys.join(", ")),
            Self::CommentOutBackupKeys(keys) => {
                write!(f, "comment out {} in the backup's config.yaml", keys.join(", "))
            }
            Self::StopStaticPods => f.write_str("stop the control plane's static pods, if there are any"),
            Self::SetStoreAside => f.write_str("move the store to replaced-TIME"),
            Self::SetMembershipAside => f.write_str("move the records of the former cluster there too"),
            Self::SetDamagedAside(files) => write!(f, "move the damaged {} there too", files.join(", ")),
            Self::AdvanceEpoch => f.write_str("fence off the former control plane nodes"),
            Self::Install => f.write_str("install the restored files"),
            Self::ResetState => f.write_str("record that the store is in the data directory"),
            Self::FillCustomStore => {
                f.write_str("mark this program's own store as unfinished, and copy the objects there")
            }
            Self::RecordCustomStore => f.write_str("record that the objects are in this program's own store"),
            Self::ReleaseCustomStore => f.write_str("mark the store as complete"),
        }
    }
}
