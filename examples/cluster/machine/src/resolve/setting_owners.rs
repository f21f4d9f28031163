//! Merges the cluster-wide settings that one machine's flags set into the settings stored in the cluster,
//! much like server-side apply. Does no I/O.
//!
//! A machine's flag value overrides the stored setting only when the flag is added or changed, not at every
//! start. Otherwise two machines that disagree would restart each other forever.

use std::fmt;

use serde_json::{Value, json};

use crate::config::ResolvedSettings;
use crate::config::settings::DeclaredSettings;
use crate::state::settings::{LEGACY_OWNER_PREFIX, SettingOwners};

#[derive(Debug, PartialEq)]
pub(super) struct SettingsMergeResult {
    pub(super) settings: ResolvedSettings,
    pub(super) owners: SettingOwners,
    pub(super) notes: Vec<SettingChangeNotice>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum SettingChangeNotice {
    Set { setting: String, value: Value },
    Reset { setting: String, was: Value },
    Overridden { setting: String, by: String, value: Value },
}

impl SettingChangeNotice {
    pub(super) fn setting(&self) -> &str {
        let (Self::Set { setting, .. } | Self::Reset { setting, .. } | Self::Overridden { setting, .. }) =
            self;
        setting
    }
}

impl fmt::Display for SettingChangeNotice {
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

/// Merges the settings that `node` has `declared` into the `stored` ones, and records it as their owner.
pub(super) fn merge(
    stored: &ResolvedSettings,
    owners: &SettingOwners,
    node: &str,
    declared: &DeclaredSettings,
) -> SettingsMergeResult {
    let mut values = stored.values();
    let mut owners = owners.clone();
    let mut notes = Vec::new();
    let earlier = owners.remove(node).unwrap_or_default();

    let mut defaults = ResolvedSettings::default().values();
    for (setting, value) in &mut values {
        let default = defaults.remove(setting.as_str()).unwrap_or_default();
        // The placeholder for an earlier release's settings is no machine, and so overrides nobody.
        let other_owner = owners.iter().find(|(owner, theirs)| {
            !owner.starts_with(LEGACY_OWNER_PREFIX) && theirs.get(setting) == Some(value)
        });
        let previously_declared = earlier.get(setting);
        let setting = setting.clone();

        match (declared.get(&setting), other_owner) {
            (Some(own), _) if own == value => {}
            // This machine's flag is unchanged, so the other machine's value is the later one, and wins.
            (Some(own), Some((by, _))) if previously_declared == Some(own) => {
                notes.push(SettingChangeNotice::Overridden { setting, by: by.clone(), value: value.clone() });
            }
            (Some(own), _) => {
                value.clone_from(own);
                notes.push(SettingChangeNotice::Set { setting, value: own.clone() });
            }
            // The last machine that declared this value has dropped its flag.
            (None, None) if previously_declared == Some(value) && *value != default => {
                let was = std::mem::replace(value, default);
                notes.push(SettingChangeNotice::Reset { setting, was });
            }
            (None, _) => {}
        }
    }

    owners.insert(node.to_owned(), declared.clone());
    let settings = match serde_json::from_value(json!(values)) {
        Ok(settings) => settings,
        Err(error) => {
            tracing::debug!(%error, "the merged settings are malformed, so the stored ones stay");
            stored.clone()
        }
    };
    SettingsMergeResult { settings, owners, notes }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts machines in sequence, each with or without an HTTP port setting. Returns the effective port
    /// after each start.
    fn ports(starts: &[(&str, Option<u16>)]) -> Vec<u16> {
        let mut settings = ResolvedSettings::default();
        let mut owners = SettingOwners::new();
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
            settings = merged.settings;
            owners = merged.owners;
            settings.ingress_http_port
        };
        starts.iter().map(start).collect()
    }

    #[test]
    fn cluster_setting_is_unchanged_by_machine_that_never_set_it() {
        assert_eq!(ports(&[("a", Some(81)), ("b", None), ("b", None)]), [81, 81, 81]);
    }

    #[test]
    fn cluster_setting_resets_when_last_machine_removes_its_flag() {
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
}
