//! Builds a scheduling profile from the plugin sets of a `KubeSchedulerConfiguration`.

use std::sync::Arc;

use super::document::{KubeSchedulerProfile, PluginEntry, PluginSet};
use super::extension_point::{ExtensionPoint, ExtensionPointSet, PartiallyEnabledPlugin};
use crate::framework::{EnabledPlugin, MAX_NODE_SCORE, Plugin, Profile, Registry};
use crate::{Error, plugins};

/// Plugin instances, paired with their names in the configuration.
type PluginInstances = Vec<(String, Arc<dyn Plugin>)>;

/// Builds a profile from the default plugins and the overrides in `section`.
pub(super) fn build_profile(section: &KubeSchedulerProfile, registry: &Registry) -> Result<Profile, Error> {
    let multi_point = multi_point_plugins(section);
    let instances = instantiate_plugins(section, &multi_point, registry)?;
    let lists: Vec<_> = ExtensionPoint::ALL
        .iter()
        .map(|point| {
            Ok((*point, expand_multi_point(*point, point.set(&section.plugins), &multi_point, &instances)?))
        })
        .collect::<Result<_, Error>>()?;
    let name = section.scheduler_name.as_deref().unwrap_or_default();
    validate_weights(section, &multi_point, &instances)?;
    validate_required_plugins(name, &lists)?;
    let mut profile = Profile::new(name, registry, &[])?;
    let merged = merge_orders(&lists);
    for (plugin, points) in &merged {
        let is_split = merged.iter().filter(|(other, _)| other == plugin).count() > 1;
        let scores = points.contains(ExtensionPoint::Score);
        let weight = if scores { score_weight(plugin, section, &multi_point) } else { 0 };
        if let Some(plugin) = find_instance(&instances, plugin) {
            let restricted = PartiallyEnabledPlugin { plugin: Arc::clone(plugin), points: *points, is_split };
            profile.plugins.push(EnabledPlugin { plugin: unwrap_if_unrestricted(restricted), weight });
        }
    }
    Ok(profile)
}

/// Returns the profile's `multiPoint` plugins, merged with the defaults.
pub(super) fn multi_point_plugins(section: &KubeSchedulerProfile) -> Vec<PluginEntry> {
    merge_plugin_set(default_entries(), &section.plugins.multi_point)
}

fn default_entries() -> Vec<PluginEntry> {
    let entry = |enabled: EnabledPlugin| PluginEntry {
        name: enabled.plugin.name().to_owned(),
        weight: i32::try_from(enabled.weight).unwrap_or(i32::MAX),
    };
    plugins::defaults().into_iter().map(entry).collect()
}

/// Merges a custom plugin set into the default plugins: disabled plugins are removed, and an enabled plugin
/// replaces the default of the same name or else is appended.
fn merge_plugin_set(defaults: Vec<PluginEntry>, custom: &PluginSet) -> Vec<PluginEntry> {
    let mut replaced = Vec::new();
    let kept = defaults.into_iter().filter(|entry| !custom.disables(&entry.name)).map(|entry| {
        let position = custom.enabled.iter().rposition(|other| other.name == entry.name);
        replaced.extend(position);
        position.and_then(|position| custom.enabled.get(position)).cloned().unwrap_or(entry)
    });
    let mut merged: Vec<_> = kept.collect();
    let rest = custom.enabled.iter().enumerate().filter(|(position, _)| !replaced.contains(position));
    merged.extend(rest.map(|(_, entry)| entry.clone()));
    merged
}

/// Instantiates every enabled plugin. Plugins that only have a `pluginConfig` entry are instantiated too, so
/// that invalid arguments are reported before they are enabled.
fn instantiate_plugins(
    section: &KubeSchedulerProfile,
    multi_point: &[PluginEntry],
    registry: &Registry,
) -> Result<PluginInstances, Error> {
    let args = |name: &str| {
        let config = section.plugin_config.iter().find(|config| config.name == name);
        config.map(|config| config.args.clone()).unwrap_or_default()
    };
    let per_point = ExtensionPoint::ALL.iter().flat_map(|point| &point.set(&section.plugins).enabled);
    let enabled = multi_point.iter().chain(per_point).map(|entry| &entry.name);
    let configured = section.plugin_config.iter().map(|config| &config.name);
    let registered = enabled.chain(configured).filter(|name| registry.knows(name));
    registered.map(|name| Ok((name.clone(), registry.build(name, &args(name))?))).collect()
}

/// Returns the plugins of one extension point: first its overrides of `multiPoint` entries, then the other
/// `multiPoint` plugins, then the plugins enabled only at this point.
fn expand_multi_point(
    point: ExtensionPoint,
    set: &PluginSet,
    multi_point: &[PluginEntry],
    instances: &[(String, Arc<dyn Plugin>)],
) -> Result<Vec<String>, Error> {
    let kind = point.kind();
    let missing = |name: &str| Error::Config(format!("{kind} {name:?} does not exist"));
    let mut explicit = Vec::new();
    for PluginEntry { name, .. } in &set.enabled {
        let plugin = find_instance(instances, name).ok_or_else(|| missing(name))?;
        if !point.implemented_by(&**plugin) {
            return Err(Error::Config(format!("plugin {name:?} does not extend {kind} plugin")));
        }
        push_once(&mut explicit, name, kind)?;
    }
    if set.disabled.iter().any(|entry| entry.name == "*") {
        return Ok(explicit);
    }
    let mut inherited = Vec::new();
    let mut overridden = Vec::new();
    for PluginEntry { name, .. } in multi_point {
        let plugin = find_instance(instances, name).ok_or_else(|| missing(name))?;
        if !point.implemented_by(&**plugin) || set.disables(name) {
            continue;
        }
        if explicit.contains(name) {
            overridden.push(name);
        } else {
            push_once(&mut inherited, name, kind)?;
        }
    }
    let (first, last): (Vec<_>, Vec<_>) = explicit.into_iter().partition(|name| overridden.contains(&name));
    Ok([first, inherited, last].concat())
}

/// Returns the last plugin instance with this name: a plugin that is enabled twice is instantiated twice.
fn find_instance<'a>(instances: &'a [(String, Arc<dyn Plugin>)], name: &str) -> Option<&'a Arc<dyn Plugin>> {
    instances.iter().rfind(|(other, _)| other == name).map(|(_, plugin)| plugin)
}

fn push_once(list: &mut Vec<String>, name: &str, kind: &str) -> Result<(), Error> {
    if list.iter().any(|other| other == name) {
        return Err(Error::Config(format!("plugin {name:?} already registered as {kind:?}")));
    }
    list.push(name.to_owned());
    Ok(())
}

/// Checks that the profile has exactly one QueueSort plugin and at least one Bind plugin.
fn validate_required_plugins(profile: &str, lists: &[(ExtensionPoint, Vec<String>)]) -> Result<(), Error> {
    let count = |wanted| lists.iter().find(|(point, _)| *point == wanted).map_or(0, |(_, list)| list.len());
    let sorts = count(ExtensionPoint::QueueSort);
    if sorts != 1 {
        return Err(Error::Config(format!(
            "only one queue sort plugin required for profile with scheduler name {profile:?}, but got {sorts}"
        )));
    }
    if count(ExtensionPoint::Bind) == 0 {
        return Err(Error::Config(format!(
            "at least one bind plugin is needed for profile with scheduler name {profile:?}"
        )));
    }
    Ok(())
}

/// Returns a plugin's score weight. The `score` entry takes precedence over the `multiPoint` entry; zero or
/// unset means 1.
fn score_weight(name: &str, section: &KubeSchedulerProfile, multi_point: &[PluginEntry]) -> i64 {
    let entries = section.plugins.score.enabled.iter().chain(multi_point);
    let weight = entries.into_iter().find(|entry| entry.name == name).map(|entry| i64::from(entry.weight));
    weight.filter(|weight| *weight != 0).unwrap_or(1)
}

/// Checks that the total score cannot overflow. Upstream's check wraps on a negative weight and then rejects
/// every later plugin; this accepts and rejects the same inputs.
fn validate_weights(
    section: &KubeSchedulerProfile,
    multi_point: &[PluginEntry],
    instances: &PluginInstances,
) -> Result<(), Error> {
    let mut total = 0_i64;
    let mut seen = Vec::new();
    for PluginEntry { name, weight } in section.plugins.score.enabled.iter().chain(multi_point) {
        let scores = find_instance(instances, name).is_some_and(|plugin| plugin.as_score().is_some());
        if !scores || seen.contains(&name) {
            continue;
        }
        seen.push(name);
        let max_score = MAX_NODE_SCORE * if *weight == 0 { 1 } else { i64::from(*weight) };
        if max_score > i64::MAX.wrapping_sub(total) {
            return Err(Error::Config("total score of Score plugins could overflow".to_owned()));
        }
        total = total.wrapping_add(max_score);
    }
    Ok(())
}

/// Merges the plugin lists of all extension points into one list that preserves each point's order. A plugin
/// appears more than once only if the orders conflict.
fn merge_orders(lists: &[(ExtensionPoint, Vec<String>)]) -> Vec<(String, ExtensionPointSet)> {
    let mut rest: Vec<_> = lists.iter().map(|(point, list)| (*point, list.as_slice())).collect();
    let mut merged = Vec::new();
    loop {
        let mut heads = rest.iter().filter_map(|(_, list)| list.first());
        let Some(any) = heads.clone().next() else { return merged };
        let is_blocked =
            |name: &String| rest.iter().any(|(_, list)| list.iter().skip(1).any(|other| other == name));
        let next = heads.find(|name| !is_blocked(name)).unwrap_or(any);
        let mut points = ExtensionPointSet::default();
        for (point, list) in &mut rest {
            if let Some((first, others)) = list.split_first()
                && first == next
            {
                points.insert(*point);
                *list = others;
            }
        }
        merged.push((next.clone(), points));
    }
}

/// Returns the plugin itself if it is enabled at every extension point that it implements.
fn unwrap_if_unrestricted(restricted: PartiallyEnabledPlugin) -> Arc<dyn Plugin> {
    let PartiallyEnabledPlugin { plugin, points, .. } = &restricted;
    let is_unrestricted =
        ExtensionPoint::ALL.iter().all(|point| points.contains(*point) == point.implemented_by(&**plugin));
    if is_unrestricted { restricted.plugin } else { Arc::new(restricted) }
}
