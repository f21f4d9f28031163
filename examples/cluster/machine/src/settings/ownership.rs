//! Merges what one machine states into the stored settings, much as server-side apply does. Pure.
//!
//! A value wins when it is stated for the first time, not at every start. Otherwise two machines that disagree would restart each
//! other for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Value, json};

use super::ClusterSettings;

/// Settings by the names of their flags.
pub(crate) type Statement = BTreeMap<String, Value>;
/// What each control plane node stated last, by its name.
pub(super) type Owners = BTreeMap<String, Statement>;

/// Begins the owner of settings that an earlier release published, followed by its endpoint. No node has such a name.
pub(super) const LEGACY_OWNER_PREFIX: &str = "@";

#[derive(Debug, PartialEq)]
pub(super) struct Merged {
    pub(super) settings: ClusterSettings,
    pub(super) owners: Owners,
    pub(super) notes: Vec<Note>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Note {
    Set { setting: String, value: Value },
    Reset { setting: String, was: Value },
    Overridden { setting: String, by: String, value: Value },
}

impl fmt::Display for Note {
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
    pub(super) fn values(&self) -> Statement {
        serde_json::from_value(json!(self)).unwrap_or_default()
    }

    /// Those that are `explicit`, or differ from their defaults.
    pub(super) fn statement(&self, explicit: &BTreeSet<String>) -> Statement {
        let (mut values, defaults) = (self.values(), Self::default().values());
        values.retain(|name, value| explicit.contains(name) || defaults.get(name) != Some(value));
        values
    }
}

pub(super) fn merge(stored: &ClusterSettings, owners: &Owners, node: &str, stated: &Statement) -> Merged {
    let (mut values, mut owners, mut notes) = (stored.values(), owners.clone(), Vec::new());
    let earlier = owners.remove(node).unwrap_or_default();
    for ((setting, value), default) in
        values.iter_mut().zip(ClusterSettings::default().values().into_values())
    {
        let other_owner = owners.iter().find(|(owner, theirs)| {
            !owner.starts_with(LEGACY_OWNER_PREFIX) && theirs.get(setting) == Some(value)
        });
        let (was_stated, setting) = (earlier.get(setting), setting.clone());
        match (stated.get(&setting), other_owner) {
            (Some(own), _) if own == value => {}
            (Some(own), Some((by, _))) if was_stated == Some(own) => {
                notes.push(Note::Overridden { setting, by: by.clone(), value: value.clone() })
            }
            (Some(own), _) => {
                value.clone_from(own);
                notes.push(Note::Set { setting, value: own.clone() });
            }
            (None, None) if was_stated == Some(value) && *value != default => {
                notes.push(Note::Reset { setting, was: std::mem::replace(value, default) })
            }
            (None, _) => {}
        }
    }
    owners.insert(node.to_owned(), stated.clone());
    Merged {
        settings: serde_json::from_value(json!(values)).unwrap_or_else(|_| stored.clone()),
        owners,
        notes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts machines one after the other, each with an HTTP port or none; returns the port in force after each.
    fn ports(starts: &[(&str, Option<u16>)]) -> Vec<u16> {
        let (mut settings, mut owners) = (ClusterSettings::default(), Owners::new());
        let start = |(node, port): &(&str, Option<u16>)| {
            let stated = Statement::from_iter(port.map(|port| ("ingress-http-port".to_owned(), json!(port))));
            let merged = merge(&settings, &owners, node, &stated);
            let again = merge(&merged.settings, &merged.owners, node, &stated);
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
    fn machine_that_never_stated_a_setting_leaves_it_alone() {
        assert_eq!(ports(&[("a", Some(81)), ("b", None), ("b", None)]), [81, 81, 81]);
    }

    #[test]
    fn dropping_a_setting_resets_it_unless_another_machine_states_the_same() {
        assert_eq!(ports(&[("a", Some(81)), ("a", None)]), [81, 80]);
        assert_eq!(ports(&[("a", Some(81)), ("b", Some(81)), ("a", None), ("b", None)]), [81, 81, 81, 80]);
        assert_eq!(ports(&[("a", Some(81)), ("b", Some(82)), ("a", None)]), [81, 82, 82]);
    }

    #[test]
    fn latest_change_wins_and_restarts_do_not_flap() {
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
    fn default_is_stated_only_if_explicit() {
        let settings = ClusterSettings { gateway_api: true, ..ClusterSettings::default() };
        let stated = settings.statement(&["pod-network".to_owned()].into());
        assert_eq!(json!(stated), json!({"gateway-api": true, "pod-network": "auto"}));
    }
}
