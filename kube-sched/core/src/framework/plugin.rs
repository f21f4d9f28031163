//! The root trait of all plugins.

use std::fmt::Debug;
use std::sync::Arc;

use super::{
    Bind, Filter, Permit, PostBind, PostFilter, PreBind, PreEnqueue, PreFilter, QueueSort, QueueingHints,
    Reserve, Score,
};

/// Defines [`Plugin`] with one `as_*` accessor for each extension point, and the types that `takes_part!` expands to.
///
/// A `dyn Plugin` cannot be asked which other traits its type implements. `takes_part!` therefore finds out at compile
/// time, where the concrete type is known, and the accessors read its result.
macro_rules! points {
    ($($(#[$doc:meta])* $method:ident: $point:ident),+ $(,)?) => {
        /// A scheduling plugin: a name and the extension points that it implements.
        ///
        /// Write [`takes_part!`](crate::takes_part) in the `impl`, and the plugin runs at every extension point that
        /// the type implements. A plugin without any is refused: by [`Profile::validate`](super::Profile::validate),
        /// and by each scheduling cycle. Plugins are shared between threads and called from the scheduling loop, so
        /// they must not block. One with state also implements [`fork`](Self::fork). To count what placed pods hold, such
        /// as licences, read the snapshot and keep no state, as [`Reserve`] shows.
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

            /// Returns the plugin for a [fork](crate::Simulation::fork) of a simulation, and for the trials inside
            /// one: a copy with its own state, or `Some(self)` if scheduling changes nothing in the plugin.
            /// [`Reserve`] has an example.
            ///
            /// With the default, `None`, forks share the plugin, unless it has fields and takes part in Reserve or
            /// Permit. Such a plugin is taken to have state, and a fork refuses to place pods with it. So change state
            /// only at those two points, and never in a `static`.
            fn fork(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
                None
            }

            $(
                $(#[$doc])*
                fn $method(&self) -> Option<&dyn $point> {
                    self.implemented_points().$method
                }
            )+

            /// Returns the extension points that the plugin's type implements. `takes_part!` generates this method.
            #[doc(hidden)]
            fn implemented_points(&self) -> ImplementedPoints<'_> {
                ImplementedPoints::default()
            }
        }

        /// A plugin as each of the extension points that its type implements.
        #[derive(Default)]
        #[expect(missing_docs, missing_debug_implementations, reason = "only `takes_part!` uses it")]
        pub struct ImplementedPoints<'a> {
            $(pub $method: Option<&'a dyn $point>,)+
        }

        /// Finds out which extension points a concrete type implements. An inherent method takes precedence over that
        /// of [`NotImplemented`], but only where its bound holds.
        #[derive(Debug)]
        pub struct Probe<'a, T>(pub &'a T);

        $(impl<'a, T: $point> Probe<'a, T> {
            $(#[$doc])*
            pub fn $method(&self) -> Option<&'a dyn $point> {
                Some(self.0)
            }
        })+

        /// The fallback methods of a [`Probe`], for the extension points that its type does not implement.
        pub trait NotImplemented<'a> {
            $(
                $(#[$doc])*
                fn $method(&self) -> Option<&'a dyn $point> {
                    None
                }
            )+
        }

        impl<'a, T> NotImplemented<'a> for Probe<'a, T> {}

        /// The number of `as_*` accessors on `Plugin`, for wrappers that must forward all of them.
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

/// Within an `impl` of [`Plugin`](crate::framework::Plugin), enables every extension point that the type implements.
///
/// Write it once. Naming points is optional, and makes the compiler check that the type implements those. To turn a
/// point off, override its accessor, such as `as_score`, with `None`.
#[macro_export]
macro_rules! takes_part {
    (@probe $($point:ident)*; $($method:ident)+) => {
        fn implemented_points(&self) -> $crate::internal::ImplementedPoints<'_> {
            use $crate::internal::NotImplemented as _;
            $(let _: &dyn $crate::framework::$point = self;)*
            let probe = $crate::internal::Probe(self);
            $crate::internal::ImplementedPoints { $($method: probe.$method()),+ }
        }
    };
    ($($point:ident),* $(,)?) => {
        $crate::takes_part!(
            @probe $($point)*;
            as_queue_sort as_pre_enqueue as_pre_filter as_filter as_post_filter as_score as_reserve as_permit
            as_pre_bind as_bind as_post_bind as_queueing_hints
        );
    };
}

/// The error message for a plugin [without an extension point](has_extension_point). It follows the plugin's name.
pub(crate) const NO_EXTENSION_POINT: &str =
    "runs at no extension point; implement one, and write `takes_part!();` in its `impl Plugin`";

/// Whether the plugin is ever called. Queueing hints do not count: they apply only to pods that it has rejected.
pub(crate) fn has_extension_point(plugin: &dyn Plugin) -> bool {
    plugin.as_filter().is_some()
        || plugin.as_score().is_some()
        || plugin.as_pre_enqueue().is_some()
        || plugin.as_queue_sort().is_some()
        || plugin.as_post_filter().is_some()
        || plugin.as_bind().is_some()
        || plugin.as_pre_filter().is_some()
        || plugin.as_reserve().is_some()
        || plugin.as_permit().is_some()
        || plugin.as_pre_bind().is_some()
        || plugin.as_post_bind().is_some()
}

/// Returns the plugin that a fork runs: a copy, or the same one if it has no state. `None` if it may have state, and
/// provides no copy.
pub fn fork_plugin(plugin: &Arc<dyn Plugin>) -> Option<Arc<dyn Plugin>> {
    if let Some(forked) = Arc::clone(plugin).fork() {
        return Some(forked);
    }

    // A plugin may change its state only in Reserve and Permit, and needs a field to keep it in.
    let has_fields = size_of_val(&**plugin) > 0;
    let changes_state = plugin.as_reserve().is_some() || plugin.as_permit().is_some();
    if has_fields && changes_state { None } else { Some(Arc::clone(plugin)) }
}
