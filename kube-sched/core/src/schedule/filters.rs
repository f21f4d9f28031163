//! The Filter plugins of a profile, compiled for one pod.
//!
//! A filter is either node-local or cluster-wide, as its [`ResultDependencies`] say. The results of the node-local
//! filters can be cached until the node changes; the cluster-wide ones run in every cycle.

use crate::framework::{
    Code, Cycle, CycleExtensionPoint, NodeFilter, Observer, ObserverHandle, Plugin, Profile,
    ResultDependencies, Status,
};
use crate::snapshot::NodeView;

/// The name of a plugin that rejected a pod or node, and its status.
pub(crate) type PluginRejection = (&'static str, Status);

/// A pod's compiled filters, in execution order. The set of filters that read only one node depends only on
/// the pod's spec and shared metadata, so their results can be reused for equivalent pods.
pub(crate) struct CompiledFilters<'a> {
    all: Vec<CompiledFilter<'a>>,
    /// The positions in `all` of the filters that depend on cluster-wide state, in ascending order.
    cluster_wide: Vec<usize>,
}

impl<'a> CompiledFilters<'a> {
    /// Compiles the profile's Filter plugins. Plugins that have nothing to check for this pod are left out.
    pub(crate) fn compile<O: Observer + ?Sized>(
        cycle: &Cycle<'a>,
        profile: &'a Profile,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Self {
        let mut filters = Vec::with_capacity(profile.plugins.len());

        for (index, enabled) in profile.plugins.iter().enumerate() {
            let plugin = &*enabled.plugin;
            if plugin.as_filter().is_none() {
                continue;
            }

            let compiled =
                observer.run_infallible_plugin(CycleExtensionPoint::PreFilter, plugin.name(), || {
                    CompiledFilter::new(index, plugin, cycle)
                });
            if let Some(filter) = compiled {
                filters.push(filter);
            }
        }
        Self::from_compiled(filters)
    }

    fn from_compiled(all: Vec<CompiledFilter<'a>>) -> Self {
        let mut cluster_wide = Vec::new();
        for (position, filter) in all.iter().enumerate() {
            if filter.dependencies == ResultDependencies::Cluster {
                cluster_wide.push(position);
            }
        }
        Self { all, cluster_wide }
    }

    /// Whether any filter depends on cluster-wide state.
    pub(crate) fn has_cluster_wide(&self) -> bool {
        !self.cluster_wide.is_empty()
    }

    /// Recompiles the cluster-wide filters against a snapshot from which pods were removed; `None` if there
    /// are none.
    pub(crate) fn compile_cluster_wide<'b>(
        &self,
        cycle: &Cycle<'b>,
        profile: &'b Profile,
    ) -> Option<CompiledFilters<'b>> {
        if self.cluster_wide.is_empty() {
            return None;
        }

        let mut filters = Vec::new();
        for (index, enabled) in profile.plugins.iter().enumerate() {
            if self.is_cluster_wide(enabled.plugin.name())
                && let Some(filter) = CompiledFilter::new(index, &*enabled.plugin, cycle)
            {
                filters.push(filter);
            }
        }
        Some(CompiledFilters::from_compiled(filters))
    }

    fn is_cluster_wide(&self, plugin: &str) -> bool {
        self.cluster_wide.iter().any(|&position| self.all[position].plugin == plugin)
    }

    /// Runs all filters on a node, stopping at the first rejection.
    pub(crate) fn check<O: Observer + ?Sized>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection> {
        for filter in &mut self.all {
            filter.run(node, observer)?;
        }
        Ok(())
    }

    /// Runs only the filters whose result depends on this node alone.
    pub(crate) fn check_node_local<O: Observer + ?Sized>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection> {
        for filter in &mut self.all {
            if filter.dependencies == ResultDependencies::Node {
                filter.run(node, observer)?;
            }
        }
        Ok(())
    }

    /// Returns the result of all filters on a node, given the cached result of the filters that depend on
    /// that node alone.
    #[inline]
    pub(crate) fn check_with_cached<O: Observer + ?Sized>(
        &mut self,
        node: NodeView<'_>,
        node_local: &Result<(), PluginRejection>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection> {
        if self.cluster_wide.is_empty() {
            return node_local.clone();
        }

        // The result must be the same as without the cache, where the first rejection in the profile's order wins.
        // So even for a rejected node, the cluster-wide filters before the rejecting one run.
        let rejected_at = match node_local {
            Ok(()) => None,
            Err((plugin, _)) => self.all.iter().position(|filter| filter.plugin == *plugin),
        };
        let end = rejected_at.unwrap_or(usize::MAX);
        for &position in &self.cluster_wide {
            if position >= end {
                break;
            }
            self.all[position].run(node, observer)?;
        }
        node_local.clone()
    }

    /// Reports one PreFilter evaluation for each plugin that applies to the pod.
    pub(crate) fn report_pre_filter_evaluations<O: Observer + ?Sized>(
        &self,
        observer: &mut ObserverHandle<'_, O>,
    ) {
        for filter in &self.all {
            observer.evaluated(CycleExtensionPoint::PreFilter, filter.index, 1);
        }
    }

    /// Reports the number of nodes that each filter was evaluated on.
    pub(crate) fn report_filter_evaluations<O: Observer + ?Sized>(
        &self,
        observer: &mut ObserverHandle<'_, O>,
    ) {
        for filter in &self.all {
            if filter.evaluations > 0 {
                observer.evaluated(CycleExtensionPoint::Filter, filter.index, filter.evaluations);
            }
        }
    }
}

/// One Filter plugin, compiled for one pod.
struct CompiledFilter<'a> {
    plugin: &'static str,
    /// The plugin's index in the profile.
    index: usize,
    filter: Box<dyn NodeFilter + 'a>,
    dependencies: ResultDependencies,
    /// The number of nodes that the filter was evaluated on.
    evaluations: usize,
}

impl<'a> CompiledFilter<'a> {
    /// Returns `None` if the plugin is no Filter plugin, or has nothing to check for this pod.
    fn new(index: usize, plugin: &'a dyn Plugin, cycle: &Cycle<'a>) -> Option<Self> {
        let filter = plugin.as_filter()?.compile(cycle)?;
        Some(Self { plugin: plugin.name(), index, dependencies: filter.reach(), filter, evaluations: 0 })
    }

    #[inline]
    fn run<O: Observer + ?Sized>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection> {
        self.evaluations += 1;
        observer
            .run_plugin(CycleExtensionPoint::Filter, self.plugin, || self.filter.check(node), status_code)
            .map_err(|status| (self.plugin, status))
    }
}

/// Returns the status code of a plugin for metrics; `None` on success.
pub(super) fn status_code<T>(result: &Result<T, Status>) -> Option<Code> {
    result.as_ref().err().map(|status| status.code)
}

/// Returns the status code of a whole extension point for metrics; `None` on success.
pub(super) fn rejection_code<T>(result: &Result<T, PluginRejection>) -> Option<Code> {
    result.as_ref().err().map(|(_, status)| status.code)
}
