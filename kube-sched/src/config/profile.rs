//! Builds a scheduling profile from the plugin sets of a `KubeSchedulerConfiguration`.
//!
//! A configuration lists the plugins of each extension point separately, but a [`Profile`] has one list for all of them.
//! So `multiPoint` is first expanded into a list for each point, as upstream does. These lists are then merged into one
//! that keeps the order of each.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value;

use super::document::{KubeSchedulerProfile, PluginEntry, PluginSet};
use super::extension_point::{ExtensionPoint, ExtensionPointSet, PartiallyEnabledPlugin};
use crate::framework::{EnabledPlugin, MAX_NODE_SCORE, Plugin, Profile, Registry};
use crate::{Error, plugins};

/// The names of the plugins that are enabled at one extension point, in order.
struct PointPlugins {
    point: ExtensionPoint,
    names: Vec<String>,
}

/// An entry of the merged plugin list, with the extension points at which it runs.
struct MergedPlugin {
    name: String,
    points: ExtensionPointSet,
}

/// Builds a profile from the default plugins and the overrides in `section`.
pub(super) fn build_profile(section: &KubeSchedulerProfile, registry: &Registry) -> Result<Profile, Error> {
    let scheduler_name = section.scheduler_name.as_deref().unwrap_or_default();
    let multi_point = multi_point_plugins(section);
    let instances = PluginInstances::new(section, &multi_point, registry)?;

    let mut lists = Vec::new();
    for &point in ExtensionPoint::ALL {
        let names = expand_multi_point(point, point.set(&section.plugins), &multi_point, &instances)?;
        lists.push(PointPlugins { point, names });
    }
    validate_weights(section, &multi_point, &instances)?;
    validate_required_plugins(scheduler_name, &lists)?;

    let mut profile = Profile::new(scheduler_name, registry, &[])?;
    let merged = merge_orders(&lists);
    for MergedPlugin { name, points } in &merged {
        let Some(plugin) = instances.get(name) else { continue };

        let is_split = merged.iter().filter(|other| other.name == *name).count() > 1;
        let restricted = PartiallyEnabledPlugin { plugin: Arc::clone(plugin), points: *points, is_split };
        let weight = if points.contains(ExtensionPoint::Score) {
            score_weight(name, section, &multi_point)
        } else {
            0
        };
        profile.plugins.push(EnabledPlugin { plugin: restricted.into_plugin(), weight });
    }
    Ok(profile)
}

/// Returns the profile's `multiPoint` plugins, merged with the defaults.
pub(super) fn multi_point_plugins(section: &KubeSchedulerProfile) -> Vec<PluginEntry> {
    merge_plugin_set(default_entries(), &section.plugins.multi_point)
}

fn default_entries() -> Vec<PluginEntry> {
    plugins::defaults()
        .into_iter()
        .map(|enabled| PluginEntry {
            name: enabled.plugin.name().to_owned(),
            weight: i32::try_from(enabled.weight).unwrap_or(i32::MAX),
        })
        .collect()
}

/// Merges a custom plugin set into the default plugins: disabled plugins are removed, and an enabled plugin
/// replaces the default of the same name or else is appended.
fn merge_plugin_set(defaults: Vec<PluginEntry>, custom: &PluginSet) -> Vec<PluginEntry> {
    let mut merged = Vec::new();
    let mut remaining = custom.enabled.clone();

    for default in defaults {
        if custom.disables(&default.name) {
            continue;
        }
        // Only the last entry of a name replaces the default. Any others are appended, as duplicates.
        match remaining.iter().rposition(|entry| entry.name == default.name) {
            Some(position) => merged.push(remaining.remove(position)),
            None => merged.push(default),
        }
    }

    merged.extend(remaining);
    merged
}

/// The plugin instances of one profile, by their names in the configuration.
struct PluginInstances(HashMap<String, Arc<dyn Plugin>>);

impl PluginInstances {
    /// Instantiates every enabled plugin. Plugins that only have a `pluginConfig` entry are instantiated too, so
    /// that invalid arguments are reported before they are enabled.
    fn new(
        section: &KubeSchedulerProfile,
        multi_point: &[PluginEntry],
        registry: &Registry,
    ) -> Result<Self, Error> {
        let per_point = ExtensionPoint::ALL.iter().flat_map(|point| &point.set(&section.plugins).enabled);
        let enabled = multi_point.iter().chain(per_point).map(|entry| &entry.name);
        let configured = section.plugin_config.iter().map(|config| &config.name);

        // A plugin that is named twice is instantiated twice, and the last instance is used.
        let mut instances = HashMap::new();
        for name in enabled.chain(configured) {
            // An unknown plugin is reported by the extension point that enables it, and ignored if none does.
            if registry.knows(name) {
                let args = section.plugin_args(name).unwrap_or(&Value::Null);
                instances.insert(name.clone(), registry.build(name, args)?);
            }
        }
        Ok(Self(instances))
    }

    fn get(&self, name: &str) -> Option<&Arc<dyn Plugin>> {
        self.0.get(name)
    }

    /// Whether the named plugin implements the extension point. Fails if there is no such plugin.
    fn implements(&self, name: &str, point: ExtensionPoint) -> Result<bool, Error> {
        match self.get(name) {
            Some(plugin) => Ok(point.implemented_by(&**plugin)),
            None => Err(Error::Config(format!("{} {name:?} does not exist", point.kind()))),
        }
    }
}

/// Returns the plugins of one extension point: first its overrides of `multiPoint` entries, then the other
/// `multiPoint` plugins, then the plugins enabled only at this point.
fn expand_multi_point(
    point: ExtensionPoint,
    set: &PluginSet,
    multi_point: &[PluginEntry],
    instances: &PluginInstances,
) -> Result<Vec<String>, Error> {
    let kind = point.kind();

    let mut explicit = Vec::new();
    for PluginEntry { name, .. } in &set.enabled {
        if !instances.implements(name, point)? {
            return Err(Error::Config(format!("plugin {name:?} does not extend {kind} plugin")));
        }
        push_once(&mut explicit, name, kind)?;
    }
    if set.disables_all() {
        return Ok(explicit);
    }

    // Unlike an explicit entry, a `multiPoint` plugin need not implement this point.
    let mut inherited = Vec::new();
    let mut overridden = Vec::new();
    for PluginEntry { name, .. } in multi_point {
        if !instances.implements(name, point)? || set.disables(name) {
            continue;
        }
        if explicit.contains(name) {
            overridden.push(name);
        } else {
            push_once(&mut inherited, name, kind)?;
        }
    }

    let (overrides, additions): (Vec<_>, Vec<_>) =
        explicit.into_iter().partition(|name| overridden.contains(&name));
    Ok([overrides, inherited, additions].concat())
}

fn push_once(list: &mut Vec<String>, name: &str, kind: &str) -> Result<(), Error> {
    if list.iter().any(|other| other == name) {
        return Err(Error::Config(format!("plugin {name:?} already registered as {kind:?}")));
    }
    list.push(name.to_owned());
    Ok(())
}

/// Checks that the profile has exactly one QueueSort plugin and at least one Bind plugin.
fn validate_required_plugins(profile: &str, lists: &[PointPlugins]) -> Result<(), Error> {
    let sorts = count_plugins(lists, ExtensionPoint::QueueSort);
    if sorts != 1 {
        return Err(Error::Config(format!(
            "only one queue sort plugin required for profile with scheduler name {profile:?}, but got {sorts}"
        )));
    }
    if count_plugins(lists, ExtensionPoint::Bind) == 0 {
        return Err(Error::Config(format!(
            "at least one bind plugin is needed for profile with scheduler name {profile:?}"
        )));
    }
    Ok(())
}

fn count_plugins(lists: &[PointPlugins], point: ExtensionPoint) -> usize {
    lists.iter().find(|list| list.point == point).map_or(0, |list| list.names.len())
}

/// Returns a plugin's score weight. The `score` entry takes precedence over the `multiPoint` entry.
fn score_weight(name: &str, section: &KubeSchedulerProfile, multi_point: &[PluginEntry]) -> i64 {
    let mut entries = section.plugins.score.enabled.iter().chain(multi_point);
    entries.find(|entry| entry.name == name).map_or(1, PluginEntry::score_weight)
}

/// Checks that the total score cannot overflow.
fn validate_weights(
    section: &KubeSchedulerProfile,
    multi_point: &[PluginEntry],
    instances: &PluginInstances,
) -> Result<(), Error> {
    let mut total = 0_i64;
    let mut seen = Vec::new();

    for entry in section.plugins.score.enabled.iter().chain(multi_point) {
        let is_score_plugin = instances.get(&entry.name).is_some_and(|plugin| plugin.as_score().is_some());
        if !is_score_plugin || seen.contains(&&entry.name) {
            continue;
        }
        seen.push(&entry.name);

        // Upstream's check wraps on a negative weight and then rejects every later plugin. Wrapping here too accepts
        // and rejects the same inputs.
        let max_score = MAX_NODE_SCORE * entry.score_weight();
        if max_score > i64::MAX.wrapping_sub(total) {
            return Err(Error::Config("total score of Score plugins could overflow".to_owned()));
        }
        total = total.wrapping_add(max_score);
    }
    Ok(())
}

/// Merges the plugin lists of all extension points into one list that preserves each point's order. A plugin
/// appears more than once only if the orders conflict.
fn merge_orders(lists: &[PointPlugins]) -> Vec<MergedPlugin> {
    let mut remaining: Vec<&[String]> = lists.iter().map(|list| list.names.as_slice()).collect();
    let mut merged = Vec::new();

    while let Some(name) = next_to_merge(&remaining) {
        // The new entry serves every extension point whose list has this plugin next.
        let mut points = ExtensionPointSet::default();
        for (list, names) in lists.iter().zip(&mut remaining) {
            if let Some((first, rest)) = names.split_first()
                && first == name
            {
                points.insert(list.point);
                *names = rest;
            }
        }
        merged.push(MergedPlugin { name: name.clone(), points });
    }
    merged
}

/// Chooses the next plugin among the heads of the lists; `None` if all lists are empty.
fn next_to_merge<'a>(lists: &[&'a [String]]) -> Option<&'a String> {
    let heads: Vec<&'a String> = lists.iter().filter_map(|&names| names.first()).collect();

    // A head that no list has further back needs only one entry.
    for &head in &heads {
        let is_needed_later = lists.iter().any(|names| names.iter().skip(1).any(|name| name == head));
        if !is_needed_later {
            return Some(head);
        }
    }

    // The orders conflict, so this plugin is split: it gets another entry later.
    heads.first().copied()
}
