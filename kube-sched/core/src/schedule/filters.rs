//! The Filter plugins of a profile, compiled for one pod.

use crate::framework::{
    Code, Cycle, CycleExtensionPoint, NodeFilter, Observer, ObserverHandle, Plugin, Profile,
    ResultDependencies, Status,
};
use crate::snapshot::NodeView;

/// The name of a plugin that rejected a pod or node, and its status.
pub(crate) type PluginRejection = (&'static str, Status);

struct CompiledFilter<'a> {
    plugin: &'static str,
    /// The plugin's index in the profile.
    index: usize,
    filter: Box<dyn NodeFilter + 'a>,
    reach: ResultDependencies,
    /// The number of nodes that the filter was evaluated on.
    evaluations: usize,
}

impl<'a> CompiledFilter<'a> {
    fn new(index: usize, plugin: &'a dyn Plugin, cycle: &Cycle<'a>) -> Option<Self> {
        let filter = plugin.as_filter()?.compile(cycle)?;
        Some(Self { plugin: plugin.name(), index, reach: filter.reach(), filter, evaluations: 0 })
    }

    #[inline]
    fn run<O>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection>
    where
        O: Observer + ?Sized,
    {
        self.evaluations += 1;
        let filter = &mut self.filter;
        let verdict =
            observer.run_plugin(CycleExtensionPoint::Filter, self.plugin, || filter.check(node), status_code);
        verdict.map_err(|status| (self.plugin, status))
    }
}

/// A pod's compiled filters, in execution order. The set of filters that read only one node depends only on
/// the pod's spec and shared metadata, so their results can be reused for equivalent pods.
pub(crate) struct CompiledFilters<'a> {
    all: Vec<CompiledFilter<'a>>,
    /// The indices of the filters that depend on cluster-wide state.
    cluster_wide: Vec<usize>,
}

impl<'a> CompiledFilters<'a> {
    pub(crate) fn compile<O>(
        cycle: &Cycle<'a>,
        profile: &'a Profile,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Self
    where
        O: Observer + ?Sized,
    {
        let mut filters = Vec::with_capacity(profile.plugins.len());
        for (index, plugin) in profile.plugins.iter().map(|enabled| &*enabled.plugin).enumerate() {
            if plugin.as_filter().is_none() {
                continue;
            }
            let compile = || CompiledFilter::new(index, plugin, cycle);
            filters.extend(observer.run_plugin(
                CycleExtensionPoint::PreFilter,
                plugin.name(),
                compile,
                |_| None,
            ));
        }
        Self::from_compiled(filters)
    }

    fn from_compiled(all: Vec<CompiledFilter<'a>>) -> Self {
        let cluster_wide =
            (0..all.len()).filter(|index| all[*index].reach == ResultDependencies::Cluster).collect();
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
        let is_cluster_wide = |name| self.cluster_wide.iter().any(|index| self.all[*index].plugin == name);
        let plugins = profile.plugins.iter().map(|enabled| &*enabled.plugin).enumerate();
        let filters = plugins
            .filter(|(_, plugin)| is_cluster_wide(plugin.name()))
            .filter_map(|(index, plugin)| CompiledFilter::new(index, plugin, cycle));
        Some(CompiledFilters::from_compiled(filters.collect()))
    }

    /// Reports one PreFilter evaluation for each plugin that applies to the pod.
    pub(crate) fn report_pre_filter_evaluations<O: Observer + ?Sized>(
        &self,
        observer: &mut ObserverHandle<'_, O>,
    ) {
        self.all
            .iter()
            .for_each(|compiled| observer.evaluated(CycleExtensionPoint::PreFilter, compiled.index, 1));
    }

    /// Reports the number of nodes that each filter was evaluated on.
    pub(crate) fn report_filter_evaluations<O: Observer + ?Sized>(
        &self,
        observer: &mut ObserverHandle<'_, O>,
    ) {
        let evaluated = self.all.iter().filter(|compiled| compiled.evaluations > 0);
        evaluated.for_each(|compiled| {
            observer.evaluated(CycleExtensionPoint::Filter, compiled.index, compiled.evaluations)
        });
    }

    /// Runs all filters on a node, stopping at the first rejection.
    pub(crate) fn check<O>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection>
    where
        O: Observer + ?Sized,
    {
        self.all.iter_mut().try_for_each(|compiled| compiled.run(node, observer))
    }

    /// Runs only the filters whose result depends on this node alone.
    pub(crate) fn check_node_local<O>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection>
    where
        O: Observer + ?Sized,
    {
        let mut node_local =
            self.all.iter_mut().filter(|compiled| compiled.reach == ResultDependencies::Node);
        node_local.try_for_each(|compiled| compiled.run(node, observer))
    }

    /// Returns the result of all filters on a node, given the cached result of the filters that depend on
    /// that node alone.
    #[inline]
    pub(crate) fn check_with_cached<O>(
        &mut self,
        node: NodeView<'_>,
        node_local: &Result<(), PluginRejection>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection>
    where
        O: Observer + ?Sized,
    {
        if self.cluster_wide.is_empty() {
            return node_local.clone();
        }
        let rejecting = node_local.as_ref().err().map(|(plugin, _)| *plugin);
        let index = |name| self.all.iter().position(|compiled| compiled.plugin == name);
        let before = rejecting.and_then(index).unwrap_or(usize::MAX);
        for index in self.cluster_wide.iter().take_while(|index| **index < before) {
            self.all[*index].run(node, observer)?;
        }
        node_local.clone()
    }
}

/// Returns a result's status code for metrics; `None` on success.
pub(super) fn status_code<T>(verdict: &Result<T, Status>) -> Option<Code> {
    verdict.as_ref().err().map(|status| status.code)
}

pub(super) fn rejection_code<T>(result: &Result<T, PluginRejection>) -> Option<Code> {
    result.as_ref().err().map(|(_, status)| status.code)
}
