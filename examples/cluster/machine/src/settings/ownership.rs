//! Merges the settings that one machine declares into the stored settings, much like server-side apply. Does
//! no I/O.
//!
//! A value wins when it is first declared, not at every start. Otherwise two machines that disagree would
//! restart each other forever.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Value, json};

use super::ClusterSettings;

/// The setting values that a machine declares, by flag name.
pub(crate) type DeclaredSettings = BTreeMap<String, Value>;
/// The settings that each control plane node last declared, by node name.
pub(super) type Owners = BTreeMap<String, DeclaredSettings>;

/// The owner name prefix for settings that an earlier release published; the API endpoint follows it. No node
/// name can start with it.
pub(super) const LEGACY_OWNER_PREFIX: &str = "@";

#[derive(Debug, PartialEq)]
pub(super) struct MergeResult {
    pub(super) settings: ClusterSettings,
    pub(super) owners: Owners,
    pub(super) notes: Vec<MergeNote>,
}

#[derive(Debug, PartialEq)]
pub(super) enum MergeNote {
    Set { setting: String, value: Value },
    Reset { setting: String, was: Value },
    Overridden { setting: String, by: String, value: Value },
}

impl fmt::Display for MergeNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set { setting, value } => write!(f, "the cluster's --{setting} is now {value}"),
            Self::Reset { setting, was } => write!(
                f,
                "the cluster's --{setting} is reset from {was}, since this machine no longer states it"
            ),
            Self::Overridden { setting, by, value } => write!(
                f,
                "--{setting} has no effect here, since {by} has set it to {value}: drop it on one of them"
            ),
        }
    }
}

impl ClusterSettings {
    pub(super) fn values(&self) -> DeclaredSettings {
        serde_json::from_value(json!(self)).unwrap_or_default()
    }

    /// Returns the settings that are `explicit` or differ from their defaults.
    pub(super) fn statement(&self, explicit: &BTreeSet<String>) -> DeclaredSettings {
        let (mut values, defaults) = (self.values(), Self::default().values());
        values.retain(|name, value| explicit.contains(name) || defaults.get(name) != Some(value));
        values
    }
}

pub(super) fn merge(
    stored: &ClusterSettings,
    owners: &Owners,
    node: &str,
    declared: &DeclaredSettings,
) -> MergeResult {
    let (mut values, mut owners, mut notes) = (stored.values(), owners.clone(), Vec::new());
    let earlier = owners.remove(node).unwrap_or_default();
    for ((setting, value), default) in
        values.iter_mut().zip(ClusterSettings::default().values().into_values())
    {
        let other_owner = owners.iter().find(|(owner, theirs)| {
            !owner.starts_with(LEGACY_OWNER_PREFIX) && theirs.get(setting) == Some(value)
        });
        let (previously_declared, setting) = (earlier.get(setting), setting.clone());
        match (declared.get(&setting), other_owner) {
            (Some(own), _) if own == value => {}
            (Some(own), Some((by, _))) if previously_declared == Some(own) => {
                notes.push(MergeNote::Overridden { setting, by: by.clone(), value: value.clone() })
            }
            (Some(own), _) => {
                value.clone_from(own);
                notes.push(MergeNote::Set { setting, value: own.clone() });
            }
            (None, None) if previously_declared == Some(value) && *value != default => {
                notes.push(MergeNote::Reset { setting, was: std::mem::replace(value, default) })
            }
            (None, _) => {}
        }
    }
    owners.insert(node.to_owned(), declared.clone());
    MergeResult {
        settings: serde_json::from_value(json!(values)).unwrap_or_else(|_| stored.clone()),
        owners,
        notes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts machines in sequence, each with or without an HTTP port setting. Returns the effective port
    /// after each start.
    fn ports(starts: &[(&str, Option<u16>)]) -> Vec<u16> {
        let (mut settings, mut owners) = (ClusterSettings::default(), Owners::new());
        let start = |(node, port): &(&str, Option<u16>)| {
            let declared =
                DeclaredSettings::from_iter(port.map(|port| ("ingress-http-port".to_owned(), json!(port))));
            let merged = merge(&settings, &owners, node, &declared);
            let again = merge(&merged.settings, &merged.owners, node, &declared);
            assert_eq!(
                (&again.settings, &again.owners),
                (&merged.settings, &merged.owners),
                "not idempotent"
            );
            (settings, owners) = (merged.settings, merged.owners);
            settings.ingress_http_port
        };
        starts.iter().map(start).collect()
    }

    #[test]
    fn setting_is_untouched_by_machine_that_never_declared_it() {
        assert_eq!(ports(&[("a", Some(81)), ("b", None), ("b", None)]), [81, 81, 81]);
    }

    #[test]
    fn dropped_setting_resets_unless_another_machine_declares_it() {
        assert_eq!(ports(&[("a", Some(81)), ("a", None)]), [81, 80]);
        assert_eq!(ports(&[("a", Some(81)), ("b", Some(81)), ("a", None), ("b", None)]), [81, 81, 81, 80]);
        assert_eq!(ports(&[("a", Some(81)), ("b", Some(82)), ("a", None)]), [81, 82, 82]);
    }

    #[test]
    fn latest_setting_change_wins_without_flapping_on_restart() {
        let starts = [
            ("a", Some(81)),
            ("b", Some(82)),
            ("a", Some(81)),
            ("b", Some(82)),
            ("b", None),
            ("a", Some(81)),
        ];
        assert_eq!(ports(&starts), [81, 82, 82, 82, 80, 81]);
        assert_eq!(ports(&[("a", Some(81)), ("b", Some(80)), ("a", Some(81))]), [81, 80, 80]);
    }

    #[test]
    fn default_setting_is_declared_only_if_explicit() {
        let settings = ClusterSettings { gateway_api: true, ..ClusterSettings::default() };
        let declared = settings.statement(&["pod-network".to_owned()].into());
        assert_eq!(json!(declared), json!({"gateway-api": true, "pod-network": "auto"}));
    }
}
