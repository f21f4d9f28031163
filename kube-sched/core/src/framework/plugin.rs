//! The root trait of all plugins.

use std::fmt::Debug;

use super::{
    Bind, Filter, Permit, PostBind, PostFilter, PreBind, PreEnqueue, PreFilter, QueueSort, QueueingHints,
    Reserve, Score,
};

macro_rules! points {
    ($($(#[$doc:meta])* $method:ident: $point:ident),+ $(,)?) => {
        /// A scheduling plugin: a name and the extension points that it implements.
        ///
        /// Declare the extension points that the type implements with [`takes_part!`](crate::takes_part), or
        /// override their accessors with `Some(self)`. Plugins are shared between threads and called from the
        /// scheduling loop, so they must not block.
        ///
        /// A plugin runs once it is in a [`Profile`](super::Profile). To let a configuration file enable it, add it
        /// to a [`Registry`](super::Registry). This one stops all scheduling:
        /// ```
        /// # use kube_sched_core as kube_sched;
        /// # use std::sync::Arc;
        /// # use serde_json::json;
        /// use kube_sched::Simulation;
        /// use kube_sched::framework::{Cycle, FeasibleNodes, Plugin, PreFilter, Profile, Status};
        /// use kube_sched::testing::{node, pod};
        ///
        /// #[derive(Debug)]
        /// struct Freeze;
        ///
        /// impl Plugin for Freeze {
        ///     fn name(&self) -> &'static str { "Freeze" }
        ///     kube_sched::takes_part!(PreFilter);
        /// }
        ///
        /// impl PreFilter for Freeze {
        ///     fn pre_filter(&self, _: &Cycle<'_>) -> Result<FeasibleNodes, Status> {
        ///         Err(Status::unresolvable("the cluster is frozen"))
        ///     }
        /// }
        ///
        /// let profile = Profile::default().with(Arc::new(Freeze), 0);
        /// let mut cluster = Simulation::default().with_profiles(&[profile]);
        /// cluster.add_node(node("a", json!({})));
        /// assert!(cluster.place(&pod("web", json!({}))).message.contains("the cluster is frozen"));
        /// ```
        pub trait Plugin: Debug + Send + Sync + 'static {
            /// The plugin's name in profiles, decisions and metrics.
            fn name(&self) -> &'static str;
            $($(#[$doc])* fn $method(&self) -> Option<&dyn $point> { None })+
        }

        /// The number of `as_*` accessors on `Plugin`, for wrappers that must forward all of them.
        #[doc(hidden)]
        pub const ACCESSORS: usize = [$(stringify!($method)),+].len();
    };
}

points! {
    /// The plugin's QueueSort implementation, if any.
    as_queue_sort: QueueSort,
    /// The plugin's PreEnqueue implementation, if any.
    as_pre_enqueue: PreEnqueue,
    /// The plugin's PreFilter implementation, if any.
    as_pre_filter: PreFilter,
    /// The plugin's Filter implementation, if any.
    as_filter: Filter,
    /// The plugin's PostFilter implementation, if any.
    as_post_filter: PostFilter,
    /// The plugin's Score implementation, if any.
    as_score: Score,
    /// The plugin's Reserve implementation, if any.
    as_reserve: Reserve,
    /// The plugin's Permit implementation, if any.
    as_permit: Permit,
    /// The plugin's PreBind implementation, if any.
    as_pre_bind: PreBind,
    /// The plugin's Bind implementation, if any.
    as_bind: Bind,
    /// The plugin's PostBind implementation, if any.
    as_post_bind: PostBind,
    /// The plugin's queueing hints, if any: they tell which cluster events may make a pod that the plugin
    /// rejected schedulable.
    as_queueing_hints: QueueingHints,
}

/// Within an `impl` of [`Plugin`](crate::framework::Plugin), declares which extension points the type implements.
#[macro_export]
macro_rules! takes_part {
    (@ $method:ident $point:ident) => {
        fn $method(&self) -> Option<&dyn $crate::framework::$point> {
            Some(self)
        }
    };
    (QueueSort) => { $crate::takes_part!(@ as_queue_sort QueueSort); };
    (PreEnqueue) => { $crate::takes_part!(@ as_pre_enqueue PreEnqueue); };
    (PreFilter) => { $crate::takes_part!(@ as_pre_filter PreFilter); };
    (Filter) => { $crate::takes_part!(@ as_filter Filter); };
    (PostFilter) => { $crate::takes_part!(@ as_post_filter PostFilter); };
    (Score) => { $crate::takes_part!(@ as_score Score); };
    (Reserve) => { $crate::takes_part!(@ as_reserve Reserve); };
    (Permit) => { $crate::takes_part!(@ as_permit Permit); };
    (PreBind) => { $crate::takes_part!(@ as_pre_bind PreBind); };
    (Bind) => { $crate::takes_part!(@ as_bind Bind); };
    (PostBind) => { $crate::takes_part!(@ as_post_bind PostBind); };
    (QueueingHints) => { $crate::takes_part!(@ as_queueing_hints QueueingHints); };
    ($($point:ident),+ $(,)?) => { $($crate::takes_part!($point);)+ };
}
