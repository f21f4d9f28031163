//! A named cluster's settings: the flags of `cluster`, and its `config.yaml` files, through the usual parser.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use kube_cluster_compose::Failure;
use kube_cluster_machine::MachineConfig;
use kube_cluster_machine::named::{MachineSettings, NamedCluster, NamedNode, NodeRole, NodeSpec};
use serde_json::json;

use super::output;
use crate::cli::cluster::Flags;
use crate::cli::cluster::config_file::{self, ResolveError, key};
use crate::cli::cluster::flags::paths::has_value_type;

const HEADER: &str = "# The cluster's settings, whose keys are the flags of `cluster`. A change applies after stop and start.\n";
/// The flags to which `create` gives a meaning of its own.
const OWN_FLAGS: [&str; 2] = ["config", "kubeconfig"];
/// The flags that concern a process. The library refuses the settings that a named cluster cannot have.
const PROCESS_FLAGS: [(&str, &str); 5] = [
    ("data-dir", "nodes have their own; see --clusters-dir"),
    ("clean", "use `cluster delete`"),
    ("certificates-only", "a named cluster runs its components itself"),
    ("log-level", "nodes follow RUST_LOG"),
    ("log-format", "nodes log text"),
];

/// The flags of `cluster` that were given to `create`, as `--NAME=VALUE`.
#[derive(Clone, Debug, Default)]
pub(super) struct SettingFlags(Vec<String>);

/// Settings that have passed the parser of `cluster`.
pub(super) struct ParsedSettings {
    matches: ArgMatches,
    pub(super) settings: MachineSettings,
}

impl SettingFlags {
    /// Parses the flags together with a config file, over which they take precedence.
    pub(super) fn parse(&self, file: Option<&Path>) -> Result<ParsedSettings, Failure> {
        // Without --config, the parser would read the file of this machine's own cluster.
        let file = file.unwrap_or(Path::new("/dev/null"));
        let mut args: Vec<OsString> = vec!["cluster".into(), "--config".into(), file.into()];
        args.extend(self.0.iter().map(OsString::from));
        let matches = config_file::resolve(config_file::cluster_command(), args)?.matches;

        for (flag, reason) in PROCESS_FLAGS {
            let id = flag.replace('-', "_");
            if is_given(&matches, &id) {
                return Err(format!("--{flag}: {reason}").into());
            }
        }

        let config = MachineConfig::try_from(Flags::from_arg_matches(&matches)?)?;
        Ok(ParsedSettings { matches, settings: config.try_into()? })
    }
}

impl ParsedSettings {
    /// Returns the settings as a config file.
    pub(super) fn to_yaml(&self) -> String {
        let mut yaml = HEADER.to_owned();
        for arg in given_flags(&self.matches) {
            // JSON is valid YAML, and its quotes keep a value from being read as null or as a list.
            let value = match values(&self.matches, &arg).as_slice() {
                [value] if value == "true" => json!(true),
                [value] => json!(value),
                list => json!(list),
            };
            yaml.push_str(&format!("{}: {value}\n", key(&arg)));
        }
        yaml
    }

    /// Refuses a path that looks like the host's, but would be another in `nodes`.
    pub(super) fn check_paths(&self, nodes: &[NodeSpec]) -> Result<(), Failure> {
        for arg in given_flags(&self.matches) {
            // A CNI plugin fills its directories within the node, so they need no mount.
            let flag = key(&arg);
            if !has_value_type::<PathBuf>(&arg) || flag.starts_with("cni-") {
                continue;
            }

            for path in values(&self.matches, &arg) {
                if !is_mounted(flag, Path::new(&path), nodes) {
                    return Err(
                        format!("--{flag}: nodes do not see {path}: it needs --mount {path}:{path}").into()
                    );
                }
            }
        }
        Ok(())
    }
}

/// Returns whether the nodes that use the path of a flag have it from the host.
fn is_mounted(flag: &str, path: &Path, nodes: &[NodeSpec]) -> bool {
    match flag {
        // Each node that writes to these paths needs a mount, or `delete` would destroy what it has written.
        "local-storage-path" => nodes.iter().all(|node| has_writable_mount(node, path)),
        "backup-dir" => nodes
            .iter()
            .filter(|node| node.role == NodeRole::ControlPlane)
            .all(|node| has_writable_mount(node, path)),
        // The nodes that use any other path are not known here, so a mount in one of them is enough.
        _ => nodes.iter().flat_map(|node| &node.mounts).any(|mount| path.starts_with(&mount.node)),
    }
}

fn has_writable_mount(node: &NodeSpec, path: &Path) -> bool {
    node.mounts.iter().any(|mount| path.starts_with(&mount.node) && !mount.read_only)
}

/// Sets a cluster's settings from its config files. Returns whether any has changed.
pub(super) fn reload(cluster: &NamedCluster) -> Result<bool, Failure> {
    let mut is_changed = match reload_file(cluster, None, &cluster.config_file()) {
        Ok(is_changed) => is_changed,
        Err(error) if cluster.has_config_files() => return Err(error),
        // The release that created this cluster ignored the file, so it may be invalid or unrelated.
        Err(error) => {
            output::warn(&format!("ignoring {error}"));
            false
        }
    };

    for node in cluster.nodes() {
        let file = node.config_file();
        if !file.exists() {
            // Deleting a node's file resets its own settings.
            is_changed |= cluster.set_settings(Some(node.name()), MachineSettings::default())?;
        } else if cluster.has_config_files() {
            is_changed |= reload_file(cluster, Some(&node), &file)?;
        } else {
            let cluster_file = cluster.config_file();
            output::warn(&format!(
                "{} has no effect in this cluster: use {}",
                file.display(),
                cluster_file.display()
            ));
        }
    }
    Ok(is_changed)
}

/// Sets the settings of a node, or else of the cluster, from a file. Returns whether they have changed.
fn reload_file(cluster: &NamedCluster, node: Option<&NamedNode>, file: &Path) -> Result<bool, Failure> {
    // A missing or empty file changes nothing, as on any machine.
    if !file.metadata().is_ok_and(|metadata| metadata.len() > 0) {
        return Ok(false);
    }

    apply_file(cluster, node, file).map_err(|error| {
        let names_file = matches!(error.downcast_ref::<ResolveError>(), Some(ResolveError::Config(_)));
        if names_file { error } else { format!("{}: {error}", file.display()).into() }
    })
}

fn apply_file(cluster: &NamedCluster, node: Option<&NamedNode>, file: &Path) -> Result<bool, Failure> {
    let parsed = SettingFlags::default().parse(Some(file))?;
    match node {
        Some(node) => parsed.check_paths(std::slice::from_ref(node.spec()))?,
        None => parsed.check_paths(&cluster.spec().nodes)?,
    }
    Ok(cluster.set_settings(node.map(NamedNode::name), parsed.settings)?)
}

/// Returns the flags of `cluster` that `create` takes as settings.
fn definitions() -> impl Iterator<Item = Arg> {
    let args: Vec<Arg> = config_file::cluster_command().get_arguments().cloned().collect();
    args.into_iter().filter(|arg| !arg.is_hide_set() && !OWN_FLAGS.contains(&key(arg)))
}

/// Returns the settings that the command line or the config file has given.
fn given_flags(matches: &ArgMatches) -> impl Iterator<Item = Arg> {
    definitions().filter(|arg| is_given(matches, arg.get_id().as_str()))
}

fn is_given(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Returns the values of a flag as text.
fn values(matches: &ArgMatches, arg: &Arg) -> Vec<String> {
    // Paths and strings are taken as they were parsed, because that has made the paths in them absolute.
    let id = arg.get_id().as_str();
    if let Ok(Some(paths)) = matches.try_get_many::<PathBuf>(id) {
        return paths.map(|path| path.display().to_string()).collect();
    }
    if let Ok(Some(strings)) = matches.try_get_many::<String>(id) {
        return strings.cloned().collect();
    }

    let Some(raw_values) = matches.get_raw(id) else { return Vec::new() };
    raw_values.map(|value| value.display().to_string()).collect()
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut words = Vec::new();
        for arg in given_flags(matches) {
            let flag = key(&arg);
            if matches!(arg.get_action(), ArgAction::SetTrue) {
                words.push(format!("--{flag}"));
            } else {
                words.extend(values(matches, &arg).iter().map(|value| format!("--{flag}={value}")));
            }
        }
        Ok(Self(words))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        // The help of `create` refers to `cluster --help` instead of repeating all these flags.
        command.args(definitions().map(|arg| arg.hide(true)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a value that differs from the flag's default.
    fn example(arg: &Arg) -> Option<&'static str> {
        let value_name = arg.get_value_names().map_or("", |names| names[0].as_str());
        let by_flag = [
            ("kubelet-arg", "max-pods=20"),
            ("kube-apiserver-arg", "event-ttl=2h"),
            ("kube-controller-manager-arg", "node-monitor-grace-period=1m"),
            ("kube-scheduler-arg", "feature-gates=ContainerStopSignals=true"),
            ("kube-proxy-arg", "nodeport-addresses=192.0.2.0/24"),
            ("backup-recipient", "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"),
            ("log-level", "debug"),
            ("log-format", "json"),
        ];
        let by_value_name = [
            ("DIR DIRS FILE PATH PREFIX", "/example"),
            ("NAME NAMES DOMAIN REGION", "example"),
            ("PORT N PERCENT SECONDS", "70"),
            ("IP IP[,IP]", "192.0.2.1"),
            ("CIDR CIDRS CIDR[,CIDR] FIRST-LAST|CIDR", "172.30.0.0/20"),
            ("IP:PORT", "127.0.0.1:70"),
            ("DURATION", "7m"),
            ("BOOL", "true"),
            ("COMPONENTS", "dns"),
            ("VERSION", "1.36"),
            ("SIZE", "1Gi"),
            ("KEY=VALUE", "a=b"),
            ("KEY[=VALUE]:EFFECT", "a:NoSchedule"),
            ("STORE", "memory"),
            ("RUNTIME", "fake"),
            ("DRIVER", "systemd"),
            ("MODE", "vxlan"),
            ("MODES", "RBAC"),
            ("THRESHOLDS", "memory.available<1Mi"),
            ("RESOURCES", "cpu=1"),
            ("URL", "https://s3.test/bucket"),
        ];

        let special = by_flag.into_iter().find(|(flag, _)| *flag == key(arg));
        let general =
            by_value_name.into_iter().find(|(names, _)| names.split(' ').any(|it| it == value_name));
        special.or(general).map(|(_, value)| value)
    }

    fn words(arg: &Arg) -> Vec<String> {
        let partners = [
            ["etcd-certfile", "etcd-keyfile"],
            ["image-credential-provider-config", "image-credential-provider-bin-dir"],
        ];
        match partners.into_iter().find(|pair| pair.contains(&key(arg))) {
            Some(pair) => pair.map(|flag| format!("--{flag}=/example")).into(),
            None if matches!(arg.get_action(), ArgAction::SetTrue) => vec![format!("--{}", key(arg))],
            None => vec![format!("--{}={}", key(arg), example(arg).unwrap_or_else(|| panic!("{arg}")))],
        }
    }

    #[test]
    fn every_flag_is_kept_by_a_named_cluster_or_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.yaml");
        let create = SettingFlags::augment_args(Command::new("create").no_binary_name(true));
        let mut refused = Vec::new();

        // The demo is off anyway.
        for arg in definitions().filter(|arg| key(arg) != "no-demo") {
            let flags = create
                .clone()
                .try_get_matches_from(words(&arg))
                .map(|it| SettingFlags::from_arg_matches(&it));
            let parsed = match flags.map_err(Failure::from).and_then(|flags| flags?.parse(None)) {
                Ok(parsed) => parsed,
                Err(error) => {
                    assert!(error.to_string().contains(key(&arg)), "{arg}: {error}");
                    refused.push(key(&arg).to_owned());
                    continue;
                }
            };
            assert_ne!(parsed.settings, MachineSettings::default(), "{arg} is lost");

            std::fs::write(&file, parsed.to_yaml()).unwrap();
            let reread = SettingFlags::default().parse(Some(&file)).unwrap();
            let stored: MachineSettings = serde_json::from_value(json!(reread.settings)).unwrap();
            assert_eq!(stored, parsed.settings, "{arg}");
        }

        refused.sort();
        let expected = "advertise-address backup-s3-region backup-s3-url certificates-only cgroup-driver clean data-dir log-format \
            log-level node-ip node-name runtime store";
        assert_eq!(refused.join(" "), expected);
    }
}
