//! Adapts a `config.yaml` to a machine that runs a restored cluster.

use std::collections::BTreeSet;
use std::path::Path;

use kube_api_values::yaml;
use kube_cluster_compose::Failure;
use kube_cluster_programs::kubeconfig;
use kube_shared_base::text;
use serde_json::{Map, Value};

use super::facts::is_local;
use crate::procedures::report::Reporter;

const FILE: &str = "config.yaml";
/// The name under which the backup's config file is saved if the machine keeps its own.
const BACKUP_CONFIG_FILE: &str = "config.yaml.from-backup";
/// The config keys that only `cluster join` accepts.
pub(super) const JOIN_KEYS: [&str; 7] =
    ["address", "token", "ca-hash", "control-plane", "certificate-key", "wait", "node-tunnel"];

/// The keys of a config file, and those of its values that tie it to a particular machine.
#[derive(Clone, Debug, Default)]
pub(super) struct ConfigFileSummary {
    keys: BTreeSet<String>,
    pub(super) node_name: Option<String>,
    has_foreign_ip: bool,
    has_foreign_data_dir: bool,
}

impl ConfigFileSummary {
    /// Reads the keys of the config file in `dir`, for the machine with `data_dir`. An unparsable file has no keys.
    pub(super) fn read(dir: &Path, data_dir: &Path) -> Option<Self> {
        let file = dir.join(FILE);
        if !file.exists() {
            return None;
        }
        Some(Self::parse(&text::read(file).unwrap_or_default(), data_dir))
    }

    pub(super) fn parse(text: &str, data_dir: &Path) -> Self {
        let entries = entries(text);
        // A dual-stack node may have both of its IPs in one string.
        let ip = first_value(&entries, "node-ip").and_then(|list| list.split(',').next()?.parse().ok());

        Self {
            keys: entries.keys().cloned().collect(),
            node_name: first_value(&entries, "node-name").map(str::to_lowercase),
            has_foreign_ip: ip.is_some_and(|ip| !is_local(ip)),
            has_foreign_data_dir: first_value(&entries, "data-dir")
                .is_some_and(|dir| Path::new(dir) != data_dir),
        }
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    /// Returns the keys that would prevent this machine from starting. A machine without a node name adopts
    /// the file's name, and that node's volumes.
    pub(super) fn incompatible_keys(&self, node_name: Option<&str>) -> Vec<&'static str> {
        let mut keys = JOIN_KEYS.to_vec();
        if node_name.is_some() && self.node_name.as_deref() != node_name {
            keys.push("node-name");
        }
        if self.has_foreign_ip {
            keys.push("node-ip");
        }
        if self.has_foreign_data_dir {
            keys.push("data-dir");
        }

        keys.retain(|key| self.has(key));
        keys
    }
}

fn entries(text: &str) -> Map<String, Value> {
    yaml::from_str(text).unwrap_or_default()
}

/// Returns a key's string or, if it has a list, the first item.
fn first_value<'a>(entries: &'a Map<String, Value>, key: &str) -> Option<&'a str> {
    match entries.get(key)? {
        Value::Array(items) => items.first()?.as_str(),
        value => value.as_str(),
    }
}

/// Moves the backup's config file out of the staging directory, so that it does not replace the machine's.
pub(super) fn set_aside(staged_dir: &Path, data_dir: &Path, reporter: &Reporter) -> Result<(), Failure> {
    let aside = data_dir.join(BACKUP_CONFIG_FILE);
    std::fs::rename(staged_dir.join(FILE), &aside)?;
    reporter
        .say(&format!("this machine keeps its own configuration; the backup's is in {}", aside.display()));
    Ok(())
}

pub(super) fn comment_out(dir: &Path, keys: &[&str], reporter: &Reporter) -> Result<(), Failure> {
    let file = dir.join(FILE);
    let config = text::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    kubeconfig::replace(&file, &comment_out_keys(&config, keys))?;
    reporter.say(&format!("{FILE}: commented out {}, which no longer apply", keys.join(", ")));
    Ok(())
}

/// Comments out `keys` in `text` and preserves all other lines. Re-serializes the document if the keys are
/// not on their own lines, as in JSON.
fn comment_out_keys(text: &str, keys: &[&str]) -> String {
    let mut commented = String::new();
    let mut is_removed = false;
    for line in text.split_inclusive('\n') {
        // Indented lines, comments and list items belong to the key above them.
        let starts_entry = !line.starts_with([' ', '\t', '\r', '\n', '#']) && !line.starts_with("- ");
        if starts_entry {
            let key = line.split_once(':').map(|(key, _)| key.trim().trim_matches(['"', '\'']));
            is_removed = key.is_some_and(|key| keys.contains(&key));
        }

        if is_removed && !line.trim().is_empty() {
            commented.push_str("# ");
        }
        commented.push_str(line);
    }

    // Editing lines does not cover all of YAML, so the result is parsed to check it.
    let mut expected = entries(text);
    expected.retain(|key, _| !keys.contains(&key.as_str()));
    if entries(&commented) == expected { commented } else { format!("{:#}\n", Value::Object(expected)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_drops_the_keys_that_only_a_join_accepts() {
        let text = "wait: 1h\nnode-tunnel: true\nnode-external-ip: 192.0.2.1\n";
        let summary = ConfigFileSummary::parse(text, Path::new("/data"));
        assert_eq!(summary.incompatible_keys(None), ["wait", "node-tunnel"]);
    }

    #[test]
    fn config_keys_are_commented_out_preserving_other_lines() {
        for (text, expected) in [
            ("token: a.b\nnode-name: 007 # mine\n", "# token: a.b\nnode-name: 007 # mine\n"),
            ("node-ip:\n- 192.0.2.1\n\ndisable:\n- dns", "# node-ip:\n# - 192.0.2.1\n\ndisable:\n- dns"),
            (
                "\"token\": >\r\n  a.b\r\nx:\r\n  token: c\r\n",
                "# \"token\": >\r\n#   a.b\r\nx:\r\n  token: c\r\n",
            ),
            (r#"{"token": "a.b", "x": "1"}"#, "{\n  \"x\": \"1\"\n}\n"),
        ] {
            assert_eq!(comment_out_keys(text, &["token", "node-ip"]), expected);
        }
    }
}
