//! Counts unschedulable pods by plugin, for the `unschedulable_pods` metric.

use std::collections::{BTreeMap, btree_map};

/// The number of queued pods that one plugin of a profile rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RejectedPods {
    /// The profile's index among the queue's profiles.
    pub profile: usize,
    /// The plugin's name.
    pub plugin: &'static str,
    /// The number of pods; a pod counts for each plugin that rejected it.
    pub pods: usize,
}

/// The counts of rejected pods by profile and plugin; bounded by the number of those pairs.
#[derive(Debug, Default)]
pub(super) struct UnschedulablePodCounts {
    /// The counts by profile index and plugin name. An entry stays at zero, so that its gauge is reset too.
    pods: BTreeMap<(usize, &'static str), usize>,
    changed: bool,
}

impl UnschedulablePodCounts {
    /// Counts a pod that enters the queue after these plugins rejected it.
    pub(super) fn increment(&mut self, profile: usize, plugins: &[&'static str]) {
        for plugin in plugins {
            *self.pods.entry((profile, plugin)).or_default() += 1;
            self.changed = true;
        }
    }

    /// Stops counting a pod that leaves the queue.
    pub(super) fn decrement(&mut self, profile: usize, plugins: &[&'static str]) {
        for plugin in plugins {
            if let Some(pods) = self.pods.get_mut(&(profile, *plugin)) {
                *pods = pods.saturating_sub(1);
                self.changed = true;
            }
        }
    }

    /// Returns the unschedulable pod counts of all plugins, including zeros, if any has changed since the
    /// last call.
    pub(super) fn take_changed(&mut self) -> impl Iterator<Item = RejectedPods> {
        let counts = if self.changed { self.pods.iter() } else { btree_map::Iter::default() };
        self.changed = false;

        counts.map(|(&(profile, plugin), &pods)| RejectedPods { profile, plugin, pods })
    }
}
