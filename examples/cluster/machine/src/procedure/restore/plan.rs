//! The steps of a restore. Pure.

use std::fmt;

use super::config_file::{ConfigKeys, JOIN_KEYS};
use crate::ha::peers::{self, Peer};

#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) role: Role,
    /// The name of this machine's node, if it has been one.
    pub(super) node_name: Option<String>,
    pub(super) host_name: String,
    pub(super) store: StoreKind,
    /// Whether the machine has a CA, and whether it differs from the backup's.
    pub(super) has_ca: bool,
    pub(super) ca_differs: bool,
    /// The machine's own `config.yaml`.
    pub(super) config: Option<ConfigKeys>,
    /// Files that would keep the restored cluster from starting.
    pub(super) damaged: Vec<&'static str>,
    /// `None` for an etcd snapshot.
    pub(super) backup: Option<Backup>,
    pub(super) preflight: Preflight,
    pub(super) force: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Role {
    /// It has joined no cluster: a new machine, or the one that founded its cluster.
    #[default]
    Founder,
    /// A control plane node that `cluster join` starts, also since an earlier restore.
    JoinedControlPlane,
    Worker,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum StoreKind {
    /// In the data directory, or none yet.
    #[default]
    Local,
    /// The last start had an external etcd, or was of a program with its own store.
    External,
    /// This program has its own store.
    Custom,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Backup {
    /// The node on which it was taken.
    pub(super) node: String,
    pub(super) config: Option<ConfigKeys>,
    pub(super) has_addons: bool,
}

/// The checks that `--force` skips.
#[derive(Clone, Debug, Default)]
pub(super) struct Preflight {
    /// The other voters of this machine's etcd member.
    pub(super) members: Vec<Peer>,
    /// The API servers that the backup names, and that answer.
    pub(super) servers: Vec<Peer>,
    /// Why one of these lists is incomplete.
    pub(super) unknown: Option<String>,
    /// How the cluster's ranges conflict with the host's networks.
    pub(super) overlap: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    ExpectStore,
    KeepNodeName(String),
    KeepJoinSettings,
    /// Sets the backup's `config.yaml` aside.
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
}

/// Until the store is set aside the machine starts as it was, and from then until the backup is installed it refuses to start.
pub(super) fn plan(facts: &Facts) -> Result<Vec<Step>, String> {
    if facts.store == StoreKind::Custom {
        return Err("this program keeps the cluster's objects in its own store, which a restore cannot write; nothing was changed: \
            restore that store with its own tools, and take pki/ from the backup with `tar -xf`"
            .into());
    }
    if !facts.force {
        check(facts)?;
    }
    let mut steps = vec![Step::ExpectStore];
    steps.extend(facts.node_name.clone().map(Step::KeepNodeName));
    steps.extend((facts.role != Role::Founder).then_some(Step::KeepJoinSettings));
    steps.extend(config_steps(facts));
    steps.extend([Step::StopStaticPods, Step::SetStoreAside, Step::SetMembershipAside]);
    steps.extend((!facts.damaged.is_empty()).then(|| Step::SetDamagedAside(facts.damaged.clone())));
    // Without a CA the first start makes a new one, which no former node has.
    steps.extend(facts.will_have_ca().then_some(Step::AdvanceEpoch));
    steps.extend([Step::Install, Step::ResetState]);
    Ok(steps)
}

fn check(facts: &Facts) -> Result<(), String> {
    let Preflight { members, servers, unknown, overlap } = &facts.preflight;
    if facts.role == Role::Worker {
        return Err("this machine is a worker, and a restore would found a second cluster with the same CA; nothing was changed: \
            restore on a control plane node, or run `cluster leave --force` first, or use --force"
            .into());
    }
    if facts.store == StoreKind::External && facts.ca_differs {
        return Err("this cluster's objects are in an external etcd or another program's store, and the backup would replace its CA; \
            nothing was changed: restore into another --data-dir, or use --force"
            .into());
    }
    peers::check_restore(members)?;
    peers::check_restore(servers)?;
    match (unknown, overlap) {
        (Some(why), _) => Err(format!(
            "cannot tell whether the other control plane nodes run ({why}): stop them, and use --force"
        )),
        (_, Some(conflict)) => {
            Err(format!("{conflict}; nothing was changed: restore on another network, or use --force"))
        }
        (None, None) => Ok(()),
    }
}

fn config_steps(facts: &Facts) -> Vec<Step> {
    if let Some(config) = facts.restored_config() {
        let keys = config.unfit_keys(facts.node_name.as_deref());
        return Vec::from_iter((!keys.is_empty()).then_some(Step::CommentOutBackupKeys(keys)));
    }
    let keys = Vec::from_iter(
        JOIN_KEYS.into_iter().filter(|key| facts.config.as_ref().is_some_and(|own| own.has(key))),
    );
    let has_other = facts.backup.as_ref().is_some_and(|backup| backup.config.is_some());
    let steps = [
        has_other.then_some(Step::KeepOwnConfig),
        (!keys.is_empty()).then_some(Step::CommentOutOwnKeys(keys)),
    ];
    steps.into_iter().flatten().collect()
}

impl Facts {
    pub(super) fn will_have_ca(&self) -> bool {
        self.has_ca || self.backup.is_some()
    }

    /// The backup's `config.yaml`, if it is installed. `cluster join` would not understand a first machine's.
    fn restored_config(&self) -> Option<&ConfigKeys> {
        let backup = self.backup.as_ref().filter(|_| self.role == Role::Founder)?;
        backup
            .config
            .as_ref()
            .filter(|_| self.config.is_none() || self.node_name.as_ref() == Some(&backup.node))
    }

    /// The name of this machine's node after the restore, unless a flag gives it another.
    pub(super) fn future_node_name(&self) -> &str {
        let configured =
            self.restored_config().or(self.config.as_ref()).and_then(|config| config.node_name.as_ref());
        self.node_name.as_ref().or(configured).unwrap_or(&self.host_name)
    }
}

impl fmt::Display for Step {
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
        }
    }
}
