//! Gives a fork its own copies of the plugins that have state.

use std::sync::Arc;

use crate::framework::plugin::fork_plugin;
use crate::framework::{Plugin, Profile};

/// Copies each plugin once, even if several profiles have it.
#[derive(Default)]
pub(super) struct PluginForker {
    copies: Vec<PluginCopy>,
    /// The first plugin that may have state, and provided no copy.
    pub(super) shared_plugin: Option<&'static str>,
}

struct PluginCopy {
    original: Arc<dyn Plugin>,
    copy: Arc<dyn Plugin>,
}

impl PluginForker {
    /// Returns the profile for a fork. It is the same `Arc` if none of its plugins is copied.
    pub(super) fn fork_profile(&mut self, profile: &Arc<Profile>) -> Arc<Profile> {
        let mut forked = Arc::clone(profile);
        for (index, enabled) in profile.plugins.iter().enumerate() {
            if let Some(copy) = self.copy_of(&enabled.plugin) {
                Arc::make_mut(&mut forked).plugins[index].plugin = copy;
            }
        }
        forked
    }

    /// Returns `None` if the fork keeps the original.
    fn copy_of(&mut self, plugin: &Arc<dyn Plugin>) -> Option<Arc<dyn Plugin>> {
        if let Some(known) = self.copies.iter().find(|known| Arc::ptr_eq(&known.original, plugin)) {
            return Some(Arc::clone(&known.copy));
        }

        let Some(copy) = fork_plugin(plugin) else {
            self.shared_plugin.get_or_insert(plugin.name());
            return None;
        };
        // A plugin without state is its own fork.
        if Arc::ptr_eq(&copy, plugin) {
            return None;
        }

        self.copies.push(PluginCopy { original: Arc::clone(plugin), copy: Arc::clone(&copy) });
        Some(copy)
    }
}
