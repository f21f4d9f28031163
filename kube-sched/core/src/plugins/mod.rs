//! The in-tree scheduler plugins. Each has its own module and one entry in the table behind [`defaults`].
//!
//! They have upstream's names and arguments, with which [`Registry::build`] creates them. Only those that your own
//! plugins may build on are types here.

mod args;
pub(crate) mod balanced;
#[cfg(not(feature = "client"))]
mod bind_markers;
mod binder;
mod declared_features;
mod dynamic_resources;
mod gang;
mod gates;
mod image_locality;
pub(crate) mod node_affinity;
pub(crate) mod node_fit;
mod node_name;
mod node_ports;
pub(crate) mod pod_affinity;
pub(crate) mod preemption;
mod priority_sort;
pub(crate) mod spread;
mod taints;
mod unschedulable;
pub(crate) mod volumes;

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::Error;
use crate::framework::{EnabledPlugin, Plugin, PluginArgs, Profile, Registry};

pub(crate) use balanced::NodeResourcesBalancedAllocation;
pub use binder::DefaultBinder;
pub(crate) use declared_features::NodeDeclaredFeatures;
pub use dynamic_resources::{
    BuiltinSelectors, DeviceSelector, DynamicResources, MAX_SELECTOR_COST, MAX_SELECTOR_LENGTH,
    SelectorCompiler,
};
pub(crate) use gang::GangScheduling;
pub(crate) use gates::SchedulingGates;
pub(crate) use image_locality::ImageLocality;
pub(crate) use node_affinity::NodeAffinity;
pub(crate) use node_fit::{NodeResourcesFit, ResourceWeight, ScoringStrategy};
pub(crate) use node_name::NodeName;
pub(crate) use node_ports::NodePorts;
pub(crate) use pod_affinity::InterPodAffinity;
pub(crate) use preemption::DefaultPreemption;
pub(crate) use priority_sort::PrioritySort;
pub(crate) use spread::PodTopologySpread;
pub(crate) use taints::TaintToleration;
pub(crate) use unschedulable::NodeUnschedulable;
pub(crate) use volumes::{NodeVolumeLimits, VolumeBinding, VolumeRestrictions, VolumeZone};

type PluginConstructor = fn() -> Arc<dyn Plugin>;

/// A plugin of the default profile.
struct DefaultPlugin {
    name: &'static str,
    /// The score weight, which is zero for a plugin that does not score.
    weight: i64,
    make: PluginConstructor,
}

impl DefaultPlugin {
    const fn new(name: &'static str, make: PluginConstructor) -> Self {
        Self { name, weight: 0, make }
    }

    const fn with_weight(self, weight: i64) -> Self {
        Self { weight, ..self }
    }
}

/// The default plugins in execution order, with upstream's score weights.
const DEFAULT_PLUGINS: &[DefaultPlugin] = &[
    DefaultPlugin::new("SchedulingGates", || Arc::new(SchedulingGates)),
    DefaultPlugin::new("PrioritySort", || Arc::new(PrioritySort)),
    DefaultPlugin::new("NodeUnschedulable", || Arc::new(NodeUnschedulable)),
    DefaultPlugin::new("NodeName", || Arc::new(NodeName)),
    DefaultPlugin::new("TaintToleration", || Arc::new(TaintToleration)).with_weight(3),
    DefaultPlugin::new(NodeAffinity::NAME, || Arc::new(NodeAffinity::default())).with_weight(2),
    DefaultPlugin::new("NodePorts", || Arc::new(NodePorts)),
    DefaultPlugin::new(NodeResourcesFit::NAME, || Arc::new(NodeResourcesFit::default())).with_weight(1),
    DefaultPlugin::new("VolumeRestrictions", || Arc::new(VolumeRestrictions)),
    DefaultPlugin::new("NodeVolumeLimits", || Arc::new(NodeVolumeLimits)),
    DefaultPlugin::new(VolumeBinding::NAME, || Arc::new(VolumeBinding::default())).with_weight(1),
    DefaultPlugin::new("VolumeZone", || Arc::new(VolumeZone)),
    DefaultPlugin::new(PodTopologySpread::NAME, || Arc::new(PodTopologySpread::default())).with_weight(2),
    DefaultPlugin::new(InterPodAffinity::NAME, || Arc::new(InterPodAffinity::default())).with_weight(2),
    // `DynamicResources` runs before `DefaultPreemption`, so that deallocating an idle claim is preferred to
    // evicting a pod.
    DefaultPlugin::new(DynamicResources::NAME, || Arc::new(DynamicResources::default())).with_weight(2),
    DefaultPlugin::new(DefaultPreemption::NAME, || Arc::new(DefaultPreemption::default())),
    DefaultPlugin::new(NodeResourcesBalancedAllocation::NAME, || {
        Arc::new(NodeResourcesBalancedAllocation::default())
    })
    .with_weight(1),
    DefaultPlugin::new("ImageLocality", || Arc::new(ImageLocality)).with_weight(1),
    DefaultPlugin::new("DefaultBinder", || Arc::new(DefaultBinder)),
    DefaultPlugin::new("NodeDeclaredFeatures", || Arc::new(NodeDeclaredFeatures)),
];

/// The in-tree plugins that are not part of the default profile.
const OPTIONAL_PLUGINS: &[(&str, PluginConstructor)] =
    &[(GangScheduling::NAME, || Arc::new(GangScheduling::default()))];

type PluginFactory = fn(&PluginArgs) -> Result<Arc<dyn Plugin>, Error>;

/// The in-tree plugins that take arguments.
const CONFIGURABLE_PLUGINS: &[(&str, PluginFactory)] = &[
    (NodeAffinity::NAME, |args| Ok(Arc::new(NodeAffinity::from_args(args)?))),
    (NodeResourcesFit::NAME, |args| Ok(Arc::new(NodeResourcesFit::from_args(args)?))),
    (NodeResourcesBalancedAllocation::NAME, |args| {
        Ok(Arc::new(NodeResourcesBalancedAllocation::from_args(args)?))
    }),
    (PodTopologySpread::NAME, |args| Ok(Arc::new(PodTopologySpread::from_args(args)?))),
    (DynamicResources::NAME, |args| Ok(Arc::new(DynamicResources::from_args(args)?))),
    (DefaultPreemption::NAME, |args| Ok(Arc::new(DefaultPreemption::from_args(args)?))),
    (InterPodAffinity::NAME, |args| Ok(Arc::new(InterPodAffinity::from_args(args)?))),
    (VolumeBinding::NAME, |args| Ok(Arc::new(VolumeBinding::from_args(args)?))),
];

/// Registers the in-tree plugins.
pub(crate) fn register(registry: &mut Registry) {
    for plugin in DEFAULT_PLUGINS {
        register_without_args(registry, plugin.name, plugin.make);
    }
    for (name, make) in OPTIONAL_PLUGINS {
        register_without_args(registry, name, *make);
    }
    // These replace the entries above.
    for (name, make) in CONFIGURABLE_PLUGINS {
        registry.register(*name, make);
    }
}

fn register_without_args(registry: &mut Registry, name: &'static str, make: PluginConstructor) {
    registry.register(name, move |plugin_args| {
        args::check_no_args(name, plugin_args)?;
        Ok(make())
    });
}

/// The plugins of the default profile.
#[must_use]
pub fn defaults() -> Vec<EnabledPlugin> {
    DEFAULT_PLUGINS
        .iter()
        .map(|DefaultPlugin { weight, make, .. }| EnabledPlugin { plugin: make(), weight: *weight })
        .collect()
}

impl Default for Registry {
    fn default() -> Self {
        let mut registry = Self::empty();
        register(&mut registry);
        registry
    }
}

impl Default for Profile {
    /// The `default-scheduler` with the built-in plugins and upstream's weights.
    fn default() -> Self {
        Self {
            scheduler_name: "default-scheduler".to_owned(),
            plugins: defaults(),
            percentage_of_nodes_to_score: None,
        }
    }
}

impl Profile {
    /// The default profile, but it fills the nodes that have the least left of these resources, instead of spreading
    /// pods. That keeps whole nodes free, for example for jobs that need all GPUs of one.
    #[must_use]
    pub fn bin_packing(resources: &[&str]) -> Self {
        let fit: Arc<dyn Plugin> = Arc::new(NodeResourcesFit {
            strategy: ScoringStrategy::MostAllocated,
            resources: resources
                .iter()
                .map(|name| ResourceWeight { name: (*name).to_owned(), weight: 1 })
                .collect(),
            ..NodeResourcesFit::default()
        });

        let mut profile = Self::default();
        for enabled in &mut profile.plugins {
            match enabled.plugin.name() {
                NodeResourcesFit::NAME => enabled.plugin = Arc::clone(&fit),
                // Its score for CPU and memory could outweigh that for the packed resources.
                NodeResourcesBalancedAllocation::NAME => enabled.weight = 0,
                _ => {}
            }
        }
        profile
    }
}
