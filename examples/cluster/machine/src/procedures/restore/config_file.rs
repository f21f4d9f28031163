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
        let file = Some(dir.join(FILE)).filter(|file| file.exists())?;
        Some(Self::parse(&text::read(file).unwrap_or_default(), data_dir))
    }

    pub(super) fn parse(text: &str, data_dir: &Path) -> Self {
        let entries = entries(text);
        let value =
            |key: &str| entries.get(key).map(|value| value.get(0).unwrap_or(value)).and_then(Value::as_str);
        let ip = value("node-ip").and_then(|list| list.split(',').next()?.parse().ok());

        Self {
            keys: entries.keys().cloned().collect(),
            node_name: value("node-name").map(str::to_lowercase),
            has_foreign_ip: ip.is_some_and(|ip| !is_local(ip)),
            has_foreign_data_dir: value("data-dir").is_some_and(|dir| Path::new(dir) != data_dir),
        }
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    /// Returns the keys that would prevent this machine from starting. A machine without a node name adopts
    /// the file's name, and that node's volumes.
    pub(super) fn incompatible_keys(&self, node_name: Option<&str>) -> Vec<&'static str> {
        let is_other_name = node_name.is_some() && self.node_name.as_deref() != node_name;
        let own = [
            ("node-name", is_other_name),
            ("node-ip", self.has_foreign_ip),
            ("data-dir", self.has_foreign_data_dir),
        ];
        let unfit = own.into_iter().filter(|(_, is_unfit)| *is_unfit).map(|(key, _)| key);
        JOIN_KEYS.into_iter().chain(unfit).filter(|key| self.has(key)).collect()
    }
}

fn entries(text: &str) -> Map<String, Value> {
    yaml::from_str(text).unwrap_or_default()
}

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
    let mut is_removed = false;
    let commented = String::from_iter(text.split_inclusive('\n').map(|line| {
        if !line.starts_with([' ', '\t', '\r', '\n', '#']) && !line.starts_with("- ") {
            is_removed = line
                .split_once(':')
                .is_some_and(|(key, _)| keys.contains(&key.trim().trim_matches(['"', '\''])));
        }
        if is_removed && !line.trim().is_empty() { format!("# {line}") } else { line.to_owned() }
    }));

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
