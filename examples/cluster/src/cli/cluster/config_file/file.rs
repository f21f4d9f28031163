//! Locates and reads the config file, and selects the entries that apply to a command.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use kube_cluster_machine::{has_joined, internal};
use kube_cluster_programs::host;
use kube_cluster_programs::stock_flags::nearest;

use super::document::{self, ConfigEntry, YamlValue};
use super::{COMMAND_LINE_ONLY_FLAGS, CONFIG, DATA_DIR, arguments, find_arg, has_data_dir, k3s, misnamed};
use crate::cli::cluster::flags::EMPTY_CONFIG_FLAG;
use crate::cli::cluster::flags::paths::has_value_type;

/// The name of the config file in the data directory. `--config` overrides it.
pub(super) const CONFIG_FILE_NAME: &str = "config.yaml";

/// The configuration file. A missing `config.yaml` has no entries.
pub(crate) struct ConfigFile {
    path: PathBuf,
    entries: Vec<ConfigEntry>,
    /// Whether the file exists without any text, as a full disk or a failed shell redirection leaves it.
    is_empty: bool,
    /// The effective data directory, from the command line, the config file or the default.
    pub(crate) data_dir: PathBuf,
}

/// The arguments that the config file adds to a command line, with their locations and any warnings.
#[derive(Default)]
pub(super) struct ConfigFileArgs {
    pub(super) args: Vec<String>,
    pub(super) locations: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

/// Selects which config file entries apply to a command.
#[derive(Clone, Copy, PartialEq)]
enum ConfigScope {
    /// The command starts the machine's cluster or node, so every key is checked.
    All,
    /// The command is `doctor`, `uninstall` or `--clean`, which uses the keys that it knows and ignores the rest.
    KnownKeys,
    /// Only `data-dir` applies, because the command's other flags may have a different meaning.
    DataDirOnly,
}

/// The invoked subcommand and its parsed arguments.
struct SubcommandInvocation<'a> {
    root: &'a Command,
    command: &'a Command,
    matches: &'a ArgMatches,
}

pub(super) fn config_file_args(root: &Command, matches: &ArgMatches) -> Result<ConfigFileArgs, String> {
    let invocation = SubcommandInvocation::new(root, matches);
    let mut additions = ConfigFileArgs::default();
    if !has_data_dir(invocation.command) {
        return Ok(additions);
    }
    let is_doctor = invocation.command.get_name() == "doctor";
    // The doctor reports an error as a failed check, and goes on.
    let deferred =
        |error: String| if is_doctor { Ok(vec![format!("--config-error={error}")]) } else { Err(error) };
    let file = match ConfigFile::read(invocation.matches) {
        Ok(file) => file,
        Err(error) => return Ok(ConfigFileArgs { args: deferred(error)?, ..additions }),
    };
    if invocation.scope() == ConfigScope::All || is_doctor {
        additions.warnings = file.check_misnamed_files(&invocation)?;
    }

    if file.is_empty && find_arg(invocation.command, EMPTY_CONFIG_FLAG).is_some() {
        additions.args.push(format!("--{EMPTY_CONFIG_FLAG}"));
    }

    let mut errors = Vec::new();
    for entry in &file.entries {
        let location = format!("{}:{}", file.path.display(), entry.line);
        let with_location = |text| format!("{location}: {text}");
        let checked = if is_doctor { invocation.check_for_start(entry) } else { Ok(()) };
        let outcome = checked.and_then(|()| file.entry_effect(entry, &invocation)).map_err(with_location);
        match outcome.or_else(|error| deferred(error).map(ConfigEntryOutcome::Args)) {
            Err(error) => errors.push(error),
            Ok(ConfigEntryOutcome::Ignored) => {}
            Ok(ConfigEntryOutcome::Warning(warning)) => additions.warnings.push(with_location(warning)),
            Ok(ConfigEntryOutcome::Args(args)) => {
                additions.args.extend(args);
                additions.locations.insert(entry.key.clone(), location);
            }
        }
    }

    // The indent aligns the lines after `error: `.
    if errors.is_empty() { Ok(additions) } else { Err(errors.join("\n       ")) }
}

fn unknown_key_error(entry: &ConfigEntry, command: &Command) -> String {
    let key = &entry.key;
    k3s::explain_key(entry).unwrap_or_else(|| format!("unknown key {key:?}{}", nearest(command, key)))
}

enum ConfigEntryOutcome {
    Ignored,
    Warning(String),
    Args(Vec<String>),
}

impl<'a> SubcommandInvocation<'a> {
    fn new(root: &'a Command, mut matches: &'a ArgMatches) -> Self {
        let mut command = root;
        while let Some((name, inner)) = matches.subcommand() {
            command = command.find_subcommand(name).unwrap_or(command);
            matches = inner;
        }
        Self { root, command, matches }
    }

    fn is_on_command_line(&self, arg: &Arg) -> bool {
        self.matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
    }

    /// Checks that `cluster` or `cluster join` accepts an entry.
    fn check_for_start(&self, entry: &ConfigEntry) -> Result<(), String> {
        let key = entry.key.as_str();
        let mut commands = [self.root].into_iter().chain(self.root.find_subcommand("join"));
        match commands.find_map(|command| Some((command, find_arg(command, key)?))) {
            None => Err(unknown_key_error(entry, self.root)),
            Some(_) if COMMAND_LINE_ONLY_FLAGS.contains(&key) => {
                Err(format!("{key} is only for the command line"))
            }
            // The keys that this command has are checked when they are converted to arguments.
            Some(_) if entry.value.is_null() || find_arg(self.command, key).is_some() => Ok(()),
            Some((command, arg)) => arguments::validated_arguments(command, arg, entry).map(drop),
        }
    }

    fn scope(&self) -> ConfigScope {
        match self.command.get_name() {
            _ if find_arg(self.command, "clean").is_some_and(|clean| self.is_on_command_line(clean)) => {
                ConfigScope::KnownKeys
            }
            "cluster" | "join" => ConfigScope::All,
            "doctor" | "uninstall" => ConfigScope::KnownKeys,
            _ => ConfigScope::DataDirOnly,
        }
    }
}

fn explicit_path<'m>(matches: &'m ArgMatches, id: &str) -> Option<&'m PathBuf> {
    matches.try_get_one(id).ok()?.filter(|_| matches.value_source(id) == Some(ValueSource::CommandLine))
}

impl ConfigFile {
    /// Reads the file given by `--config`, or `config.yaml` in the data directory.
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, String> {
        let explicit_file = explicit_path(matches, CONFIG);
        let explicit_dir = explicit_path(matches, "data_dir");
        let default_dir = explicit_dir.cloned().unwrap_or_else(host::default_data_dir);
        let path = explicit_file.cloned().unwrap_or_else(|| default_dir.join(CONFIG_FILE_NAME));
        // A dangling symlink is an error, because the disk that it points to may be missing.
        let exists = explicit_file.is_some() || path.symlink_metadata().is_ok();
        let text = match exists {
            true => {
                kube_shared_base::text::read(&path).map_err(|error| format!("{}: {error}", path.display()))?
            }
            false => String::new(),
        };
        let entries = document::parse_entries(&text)
            .map_err(|error| format!("{}:{}: {}", path.display(), error.line, error.cause))?;
        let is_empty = exists && text.trim().is_empty();
        let mut file = Self { path, entries, is_empty, data_dir: default_dir };
        if let (None, Some(dir)) =
            (explicit_dir, file.text(DATA_DIR).and_then(|dir| host::absolute(dir).ok()))
        {
            file.data_dir = dir;
        }
        Ok(file)
    }

    /// Returns whether the file names a cluster to join, and the machine has none yet.
    pub(crate) fn requests_join(&self) -> bool {
        self.text("address").is_some() && !has_started(&self.data_dir)
    }

    /// The value of a key, if it is a scalar.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.entries.iter().find(|entry| entry.key == key && !entry.value.is_null())?.value.text()
    }

    /// Returns warnings about files that look like config files but are ignored. Fails if such a file is the
    /// only configuration before the first start, which stores some settings permanently.
    fn check_misnamed_files(&self, invocation: &SubcommandInvocation<'_>) -> Result<Vec<String>, String> {
        let mut warnings = Vec::new();
        if let (None, Some(dir)) = (explicit_path(invocation.matches, CONFIG), self.path.parent()) {
            warnings = misnamed::find(dir, "config");
            if !warnings.is_empty() && !self.path.exists() && !has_started(dir) {
                return Err(warnings.swap_remove(0));
            }
            let other = self.data_dir.join(CONFIG_FILE_NAME);
            if other.exists() && other.canonicalize().ok() != self.path.canonicalize().ok() {
                warnings.push(format!("{} is not read, since {} is", other.display(), self.path.display()));
            }
        }
        Ok([warnings, misnamed::find(&self.data_dir, "registries")].concat())
    }

    fn entry_effect(
        &self,
        entry: &ConfigEntry,
        invocation: &SubcommandInvocation<'_>,
    ) -> Result<ConfigEntryOutcome, String> {
        let key = entry.key.as_str();
        let scope = invocation.scope();
        let arg = find_arg(invocation.command, key);
        if COMMAND_LINE_ONLY_FLAGS.contains(&key) && (arg.is_some() || scope == ConfigScope::All) {
            return Err(format!("{key} is only for the command line"));
        }
        let Some(arg) = arg else {
            return if scope == ConfigScope::All {
                self.check_unknown_key(entry, invocation).map(ConfigEntryOutcome::Warning)
            } else {
                Ok(ConfigEntryOutcome::Ignored)
            };
        };
        let earlier_name = || internal::earlier_node_name(&self.data_dir, entry.value.text()?);
        Ok(match &entry.value {
            _ if invocation.is_on_command_line(arg)
                || (scope == ConfigScope::DataDirOnly && key != DATA_DIR) =>
            {
                ConfigEntryOutcome::Ignored
            }
            YamlValue::Plain(text) if text == "~" && has_value_type::<PathBuf>(arg) => {
                ConfigEntryOutcome::Warning(format!(
                    "{key} is not set, since ~ alone is YAML's null: the home directory is ~/"
                ))
            }
            value if value.is_null() => ConfigEntryOutcome::Ignored,
            YamlValue::Plain(_)
                if key == "node-name"
                    && let Some(name) = earlier_name() =>
            {
                ConfigEntryOutcome::Args(vec![format!("--{key}={name}")])
            }
            _ => ConfigEntryOutcome::Args(arguments::validated_arguments(invocation.command, arg, entry)?),
        })
    }

    /// Returns a warning for a key that belongs to the other start command (`cluster` or `cluster join`).
    /// Fails for any other unknown key, and for a `cluster join` key before the first start. A machine may
    /// switch commands and keep its file: the machine that created the cluster may rejoin it, and a joined
    /// machine may restore a backup.
    fn check_unknown_key(
        &self,
        entry: &ConfigEntry,
        invocation: &SubcommandInvocation<'_>,
    ) -> Result<String, String> {
        let key = entry.key.as_str();
        let is_join_flag =
            invocation.root.find_subcommand("join").is_some_and(|join| find_arg(join, key).is_some());
        if find_arg(invocation.root, key).is_some() {
            Ok(format!("{key} has no effect on `cluster join`"))
        } else if !is_join_flag {
            Err(unknown_key_error(entry, invocation.command))
        } else if has_started(&self.data_dir) {
            Ok(format!("{key} has no effect without `cluster join`"))
        } else {
            // Continuing would create a new cluster when the user meant to join an existing one.
            let error = format!("{key} is a flag of `cluster join`");
            Err(if self.text("ca-hash").is_some() { error } else { k3s::with_advice(entry, error) })
        }
    }
}

fn has_started(data_dir: &Path) -> bool {
    (data_dir.join("pki/ca.key").exists() && !internal::is_only_prepared(data_dir)) || has_joined(data_dir)
}
