//! The scheduling framework's extension points, and a wrapper that enables a plugin at only some of them.

use std::sync::Arc;

use super::document::{ExtensionPointPlugins, PluginSet};
use crate::framework::{
    Bind, Filter, Permit, Plugin, PostBind, PostFilter, PreBind, PreEnqueue, PreFilter, QueueSort,
    QueueingHints, Reserve, Score,
};
use crate::internal::{ACCESSORS, fork_plugin};

/// A bit set of extension points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ExtensionPointSet(u16);

impl ExtensionPointSet {
    pub(super) fn insert(&mut self, point: ExtensionPoint) {
        self.0 |= 1 << point as u16;
    }

    pub(super) fn contains(self, point: ExtensionPoint) -> bool {
        self.0 & (1 << point as u16) != 0
    }
}

/// A plugin that a profile enables at only some of its extension points. Its queueing hints stay enabled,
/// because they apply to any pod that the plugin rejects.
#[derive(Debug)]
pub(super) struct PartiallyEnabledPlugin {
    pub(super) plugin: Arc<dyn Plugin>,
    pub(super) points: ExtensionPointSet,
    /// Whether the profile has the plugin more than once, because the orders of its extension points conflict.
    pub(super) is_split: bool,
}

impl PartiallyEnabledPlugin {
    /// Returns the plugin for a profile. It needs no wrapper if it is enabled at every extension point that it implements.
    pub(super) fn into_plugin(self) -> Arc<dyn Plugin> {
        let is_unrestricted = ExtensionPoint::ALL
            .iter()
            .all(|&point| self.points.contains(point) == point.implemented_by(&*self.plugin));
        if is_unrestricted { self.plugin } else { Arc::new(self) }
    }

    /// Implements [`Plugin::fork`].
    fn forked(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
        // A plugin without state is its own fork, and so is its wrapper.
        let plugin = fork_plugin(&self.plugin)?;
        if Arc::ptr_eq(&plugin, &self.plugin) {
            return Some(self);
        }

        // Each part of a split plugin would get a copy of its own, and miss what the others reserve.
        if self.is_split {
            return None;
        }
        Some(Arc::new(Self { plugin, ..*self }))
    }
}

/// Defines [`ExtensionPoint`], and implements `Plugin` for [`PartiallyEnabledPlugin`].
///
/// Each row has the name of an extension point's trait, its field in [`ExtensionPointPlugins`], that field's name in a
/// configuration file, and its accessor on `Plugin`.
macro_rules! points {
    ($($point:ident => ($field:ident, $name:literal, $method:ident)),+ $(,)?) => {
        /// An extension point that a profile can configure.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum ExtensionPoint { $($point),+ }

        impl ExtensionPoint {
            pub(super) const ALL: &[Self] = &[$(Self::$point),+];

            /// Returns the extension point's field name in a profile's `plugins`.
            pub(super) fn field(self) -> &'static str {
                match self { $(Self::$point => $name),+ }
            }

            /// Returns upstream's name for the extension point's plugin interface, such as `FilterPlugin`.
            pub(super) fn kind(self) -> &'static str {
                match self { $(Self::$point => concat!(stringify!($point), "Plugin")),+ }
            }

            /// Returns the plugins that a profile enables and disables at this extension point.
            pub(super) fn set(self, sets: &ExtensionPointPlugins) -> &PluginSet {
                match self { $(Self::$point => &sets.$field),+ }
            }

            pub(super) fn implemented_by(self, plugin: &dyn Plugin) -> bool {
                match self { $(Self::$point => plugin.$method().is_some()),+ }
            }
        }

        impl Plugin for PartiallyEnabledPlugin {
            fn name(&self) -> &'static str {
                self.plugin.name()
            }

            fn fork(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
                self.forked()
            }

            $(fn $method(&self) -> Option<&dyn $point> {
                if self.points.contains(ExtensionPoint::$point) { self.plugin.$method() } else { None }
            })+

            fn as_queueing_hints(&self) -> Option<&dyn QueueingHints> {
                self.plugin.as_queueing_hints()
            }
        }
    };
}

points! {
    PreEnqueue => (pre_enqueue, "preEnqueue", as_pre_enqueue),
    QueueSort => (queue_sort, "queueSort", as_queue_sort),
    PreFilter => (pre_filter, "preFilter", as_pre_filter),
    Filter => (filter, "filter", as_filter),
    PostFilter => (post_filter, "postFilter", as_post_filter),
    Score => (score, "score", as_score),
    Reserve => (reserve, "reserve", as_reserve),
    Permit => (permit, "permit", as_permit),
    PreBind => (pre_bind, "preBind", as_pre_bind),
    Bind => (bind, "bind", as_bind),
    PostBind => (post_bind, "postBind", as_post_bind),
}

// Checks that the `points!` table lists every `as_*` accessor of `Plugin`. A missing extension point would be
// silently disabled for plugins that a profile enables at only some points.
const _: () = assert!(
    ExtensionPoint::ALL.len() + 1 == ACCESSORS,
    "`points!` needs a row for every accessor of `Plugin` except `as_queueing_hints`"
);
