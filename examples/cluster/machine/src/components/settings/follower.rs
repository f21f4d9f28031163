//! Restarts the machine when the committed settings, or those of its trial, differ from those that it runs with.

use std::path::Path;
use std::time::Duration;

use kube::Client;
use kube_cluster_compose::{ComponentAssembler, Failure};
use kube_ctrl_informer::outage::{self, Outage};
use tokio::time::{Instant, timeout};

use crate::components::restart::RestartRequest;
use crate::config::StoreChoice;
use crate::config::settings::DeclaredSettings;
use crate::resolve::rollout::{SWITCH_TOGETHER, with_trial};
use crate::resolve::settings::{SettingsSpec, committed};
use crate::state::disk_space;
use crate::state::joined::JoinRecord;
use crate::state::rollout::LocalRollout;
use crate::state::settings::{PublishedSettings, cached, save};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between the restarts of two control plane nodes, because a change may replace their API servers.
const RESTART_STAGGER: Duration = Duration::from_secs(15);
/// The least delay, because the two ConfigMaps are not written atomically.
const MIN_DELAY: Duration = Duration::from_secs(1);

/// Compares the cluster's settings with those that the machine has started with.
pub(crate) struct SettingsFollower<'s> {
    spec: &'s SettingsSpec,
    client: Client,
    is_control_plane: bool,
    /// When the change that awaits a restart was first seen.
    changed_at: Option<Instant>,
    is_current: bool,
    outage: Outage,
}

impl<'s> SettingsFollower<'s> {
    pub(crate) fn new(spec: &'s SettingsSpec, assembly: &ComponentAssembler) -> Self {
        let client = assembly.admin_without_retries();
        let is_control_plane = assembly.is_control_plane();
        Self {
            spec,
            client,
            is_control_plane,
            changed_at: None,
            is_current: false,
            outage: Outage::default(),
        }
    }

    /// Whether the last check has read the settings, saved them, and found no change.
    pub(crate) fn is_current(&self) -> bool {
        self.is_current
    }

    /// Fails with a [`RestartRequest`] if the settings have changed. A control plane node that started from its
    /// cache calls this before acting on the cached settings.
    pub(crate) async fn restart_if_changed(&mut self) -> Result<(), Failure> {
        match self.changed_names().await {
            Some(names) => Err(restart(&names)),
            None => Ok(()),
        }
    }

    /// Like [`restart_if_changed`](Self::restart_if_changed), but outside a rollout control plane nodes take turns.
    pub(crate) async fn restart_if_due(&mut self) -> Result<(), Failure> {
        let Some(names) = self.changed_names().await else {
            self.changed_at = None;
            return Ok(());
        };

        let node = &self.spec.node;
        let is_urgent = LocalRollout::read(&node.data_dir).trial.is_some()
            || names.iter().any(|name| SWITCH_TOGETHER.contains(&name.as_str()));
        let waited = self.changed_at.get_or_insert_with(Instant::now).elapsed();

        let is_due = is_urgent || waited > restart_delay(&node.data_dir, &node.name) + MIN_DELAY;
        if is_due { Err(restart(&names)) } else { Ok(()) }
    }

    /// Saves the committed settings, and returns the names of the changed ones. Returns `None` while the disk is
    /// full, because the machine would stop and not start again.
    async fn changed_names(&mut self) -> Option<Vec<String>> {
        self.is_current = false;
        if self.spec.store.kind == StoreChoice::Memory {
            return None;
        }

        // While the settings cannot be read, the machine keeps its own. The next poll tries again.
        let fetch = timeout(REQUEST_TIMEOUT, PublishedSettings::fetch(&self.client));
        let Ok(Ok(mut current)) = fetch.await else { return None };
        if self.is_control_plane {
            (current, _) = committed(self.spec, current, &DeclaredSettings::new());
        }
        let saved = self.save(&current);

        let dir = &self.spec.node.data_dir;
        let effective = with_trial(current.settings(), &LocalRollout::read(dir));
        let mut names: Vec<String> = effective.changes_from(&self.spec.cluster).into_keys().collect();
        if current.ranges() != self.spec.node.ranges {
            names.push("ranges".to_owned());
        }

        if names.is_empty() {
            self.is_current = saved.is_ok();
            return None;
        }

        if let Err(error) = saved.and_then(|()| disk_space::check_room_for_restart(dir)) {
            outage::record_failure(&mut self.outage, "apply the cluster's changed settings", &*error);
            return None;
        }
        Some(names)
    }

    fn save(&self, current: &PublishedSettings) -> Result<(), Failure> {
        let dir = &self.spec.node.data_dir;
        if self.is_control_plane {
            return save(dir, current);
        }
        JoinRecord::update(dir, |joined| joined.settings.clone_from(current))
    }
}

fn restart(names: &[String]) -> Failure {
    RestartRequest::because(format!("the cluster's settings have changed: {}", names.join(", ")))
}

/// Returns how long this machine delays a restart that all control plane nodes perform, so that they restart
/// one at a time.
pub(crate) fn restart_delay(data_dir: &Path, node_name: &str) -> Duration {
    let Ok(Some(settings)) = cached(data_dir) else { return Duration::ZERO };

    // Every control plane node is among the owners, and all of them see the same order.
    let position = settings.owners.keys().position(|owner| owner == node_name).unwrap_or(0);
    RESTART_STAGGER * u32::try_from(position).unwrap_or(0)
}
