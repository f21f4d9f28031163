//! Scheduling profiles: the enabled plugins, their order and their score weights.

use std::sync::Arc;

use super::plugin::{NO_EXTENSION_POINT, has_extension_point};
use super::{Plugin, PluginArgs, QueueSort, QueueingHints, Registry, Status};
use crate::Error;
use crate::pod::PodInfo;
use crate::snapshot::GateView;

/// A plugin in a profile.
#[derive(Debug, Clone)]
pub struct EnabledPlugin {
    /// The plugin, which runs at every extension point that it implements.
    pub plugin: Arc<dyn Plugin>,
    /// The multiplier for the plugin's score; zero disables its scoring.
    pub weight: i64,
}

/// The plugins for the pods of one `schedulerName`.
///
/// [`Profile::default`] has the in-tree plugins, and [`Profile::with`] adds [your own](Plugin). This profile checks
/// only resources, so it also uses cordoned nodes:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use serde_json::json;
/// use kube_sched::Simulation;
/// use kube_sched::framework::{Profile, Registry};
/// use kube_sched::testing::{node, pod};
///
/// let plugins = [("PrioritySort", 0), ("NodeResourcesFit", 1), ("DefaultBinder", 0)];
/// let rescue = Profile::new("rescue", &Registry::default(), &plugins)?;
/// rescue.validate()?;
///
/// let mut cluster = Simulation::default().with_profiles(&[Profile::default(), rescue]);
/// cluster.add_node(node("a", json!({"spec": {"unschedulable": true}})));
/// assert!(cluster.place(&pod("web", json!({}))).node.is_none());
/// assert!(cluster.place(&pod("shell", json!({"spec": {"schedulerName": "rescue"}}))).node.is_some());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Profile {
    /// Pods with this `spec.schedulerName` are scheduled by this profile.
    pub scheduler_name: String,
    /// The plugins, in the order in which they run.
    pub plugins: Vec<EnabledPlugin>,
    /// How many feasible nodes to find before scoring, as a percentage of all nodes, 1 to 100; `None` adapts to the
    /// cluster's size (all nodes up to 100 nodes, 50 % shrinking to 5 % for larger clusters). In a
    /// [`Simulation`](crate::Simulation::with_live_sampling), `None` means all nodes.
    pub percentage_of_nodes_to_score: Option<u8>,
}

impl Profile {
    /// Creates a profile from plugin names and their score weights.
    ///
    /// # Errors
    /// [`Error::UnknownPlugin`] when a plugin is not in the registry, [`Error::PluginArgs`] when a plugin
    /// requires arguments.
    pub fn new(
        scheduler_name: impl Into<String>,
        registry: &Registry,
        plugins: &[(&str, i64)],
    ) -> Result<Self, Error> {
        let mut enabled = Vec::with_capacity(plugins.len());
        for &(name, weight) in plugins {
            let plugin = registry.build(name, &PluginArgs::Null)?;
            enabled.push(EnabledPlugin { plugin, weight });
        }

        Ok(Self {
            scheduler_name: scheduler_name.into(),
            plugins: enabled,
            percentage_of_nodes_to_score: None,
        })
    }

    /// Appends a plugin to the profile.
    #[must_use]
    pub fn with(mut self, plugin: Arc<dyn Plugin>, weight: i64) -> Self {
        self.plugins.push(EnabledPlugin { plugin, weight });
        self
    }

    /// Validates the profile.
    ///
    /// # Errors
    /// [`Error::Config`] unless there is exactly one QueueSort plugin, a Bind plugin, and a percentage of at most 100,
    /// and each plugin has an extension point.
    pub fn validate(&self) -> Result<(), Error> {
        if let Some(plugin) = self.plugin_without_extension_point() {
            return Err(self.config_error(&format!("plugin {plugin:?} {NO_EXTENSION_POINT}")));
        }

        let queue_sorts = self.plugins.iter().filter_map(|enabled| enabled.plugin.as_queue_sort());
        if queue_sorts.count() != 1 {
            return Err(self.config_error("needs exactly one plugin that sorts the queue"));
        }
        if !self.plugins.iter().any(|enabled| enabled.plugin.as_bind().is_some()) {
            return Err(self.config_error("needs a plugin that binds"));
        }
        if self.percentage_of_nodes_to_score.is_some_and(|percentage| percentage > 100) {
            return Err(self.config_error("percentage of nodes to score must be at most 100"));
        }
        Ok(())
    }

    fn config_error(&self, reason: &str) -> Error {
        Error::Config(format!("profile {}: {reason}", self.scheduler_name))
    }

    /// Looks up an enabled plugin by name.
    #[must_use]
    pub fn plugin(&self, name: &str) -> Option<&Arc<dyn Plugin>> {
        self.plugins.iter().map(|enabled| &enabled.plugin).find(|plugin| plugin.name() == name)
    }

    /// Runs the PreEnqueue plugins. The error is the name and status of the first one that gates the pod.
    pub(crate) fn run_pre_enqueue(
        &self,
        pod: &PodInfo,
        view: &GateView,
    ) -> Result<(), (&'static str, Status)> {
        for enabled in &self.plugins {
            if let Some(pre_enqueue) = enabled.plugin.as_pre_enqueue()
                && let Err(status) = pre_enqueue.pre_enqueue(pod, view)
            {
                return Err((enabled.plugin.name(), status));
            }
        }
        Ok(())
    }

    /// Returns the queueing hints of the plugin with this name, if it is enabled and has any.
    pub(crate) fn queueing_hints(&self, plugin: &str) -> Option<&dyn QueueingHints> {
        self.plugin(plugin)?.as_queueing_hints()
    }

    /// Returns the name of the first plugin that would never be called.
    pub(crate) fn plugin_without_extension_point(&self) -> Option<&'static str> {
        let enabled = self.plugins.iter().find(|enabled| !has_extension_point(&*enabled.plugin))?;
        Some(enabled.plugin.name())
    }

    /// Returns the profile's QueueSort plugin.
    pub(crate) fn as_queue_sort(&self) -> Option<&dyn QueueSort> {
        self.plugins.iter().find_map(|enabled| enabled.plugin.as_queue_sort())
    }
}
