//! Selects the entries of the config file that apply to the invoked command.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use kube_cluster_machine::internal;
use kube_cluster_programs::stock_flags::nearest;

use super::arguments::validated_arguments;
use super::document::{ConfigEntry, YamlValue};
use super::error::{ConfigError, EntryError};
use super::file::{ConfigFile, has_started};
use super::{COMMAND_LINE_ONLY_FLAGS, DATA_DIR, find_arg, has_data_dir, k3s};
use crate::cli::cluster::flags::EMPTY_CONFIG_FLAG;
use crate::cli::cluster::flags::paths::has_value_type;

/// The invoked subcommand, and its arguments from the command line.
pub(super) struct Invocation<'a> {
    root: &'a Command,
    /// The innermost subcommand, or `root` if there is none.
    command: &'a Command,
    matches: &'a ArgMatches,
}

/// The arguments that the config file adds to a command line.
#[derive(Default)]
pub(super) struct ConfigFileArgs {
    pub(super) args: Vec<String>,
    /// The `FILE:LINE` of each key that has added arguments.
    pub(super) locations: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

/// The entries that apply to a command.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    /// The command starts the machine's cluster or node, so every key is checked.
    All,
    /// The command is `doctor`, `uninstall` or `--clean`, which uses the keys that it knows and ignores the rest.
    KnownKeys,
    /// Only `data-dir` applies, because the command's other flags may have a different meaning.
    DataDirOnly,
}

/// The effect of a valid entry.
enum EntryEffect {
    Ignored,
    Warning(String),
    Args(Vec<String>),
}

impl<'a> Invocation<'a> {
    pub(super) fn new(root: &'a Command, mut matches: &'a ArgMatches) -> Self {
        let mut command = root;
        while let Some((name, inner)) = matches.subcommand() {
            command = command.find_subcommand(name).unwrap_or(command);
            matches = inner;
        }
        Self { root, command, matches }
    }

    /// Reads the config file, and converts the entries that apply to arguments.
    pub(super) fn config_file_args(&self) -> Result<ConfigFileArgs, ConfigError> {
        let mut additions = ConfigFileArgs::default();
        if !has_data_dir(self.command) {
            return Ok(additions);
        }

        let file = match ConfigFile::read(self.matches) {
            Ok(file) => file,
            Err(error) if self.is_doctor() => {
                additions.defer_to_doctor(&error);
                return Ok(additions);
            }
            Err(error) => return Err(error),
        };

        if self.scope() == Scope::All || self.is_doctor() {
            additions.warnings = file.check_misnamed_files()?;
        }
        if file.is_empty && find_arg(self.command, EMPTY_CONFIG_FLAG).is_some() {
            additions.args.push(format!("--{EMPTY_CONFIG_FLAG}"));
        }

        let mut errors = Vec::new();
        for entry in &file.entries {
            let location = format!("{}:{}", file.path.display(), entry.line);
            match self.entry_effect(&file, entry) {
                Ok(EntryEffect::Ignored) => {}
                Ok(EntryEffect::Warning(warning)) => {
                    additions.warnings.push(format!("{location}: {warning}"))
                }
                Ok(EntryEffect::Args(args)) => {
                    additions.args.extend(args);
                    additions.locations.insert(entry.key.clone(), location);
                }
                Err(source) if self.is_doctor() => {
                    additions.defer_to_doctor(&ConfigError::Entry { location, source });
                }
                Err(source) => errors.push(ConfigError::Entry { location, source }),
            }
        }

        if !errors.is_empty() {
            return Err(ConfigError::Entries(errors));
        }
        Ok(additions)
    }

    fn entry_effect(&self, file: &ConfigFile, entry: &ConfigEntry) -> Result<EntryEffect, EntryError> {
        // The doctor has only some of the flags, but reports every entry that would fail a start.
        if self.is_doctor() {
            self.check_for_start(entry)?;
        }

        let key = entry.key.as_str();
        let scope = self.scope();
        let arg = find_arg(self.command, key);
        if COMMAND_LINE_ONLY_FLAGS.contains(&key) && (arg.is_some() || scope == Scope::All) {
            return Err(EntryError::CommandLineOnly { key: key.to_owned() });
        }

        let arg = match arg {
            Some(arg) => arg,
            None if scope == Scope::All => return self.foreign_key_effect(file, entry),
            None => return Ok(EntryEffect::Ignored),
        };
        if self.is_on_command_line(arg) || (scope == Scope::DataDirOnly && key != DATA_DIR) {
            return Ok(EntryEffect::Ignored);
        }

        match &entry.value {
            YamlValue::Plain(text) if text == "~" && has_value_type::<PathBuf>(arg) => {
                let warning =
                    format!("{key} is not set, since ~ alone is YAML's null: the home directory is ~/");
                Ok(EntryEffect::Warning(warning))
            }
            value if value.is_null() => Ok(EntryEffect::Ignored),
            // An earlier release read a name such as `007` as a number, and a node cannot change its name.
            YamlValue::Plain(text)
                if key == "node-name"
                    && let Some(name) = internal::earlier_node_name(&file.data_dir, text) =>
            {
                Ok(EntryEffect::Args(vec![format!("--{key}={name}")]))
            }
            _ => validated_arguments(self.command, arg, entry).map(EntryEffect::Args),
        }
    }

    /// Judges a key that the invoked start command, `cluster` or `cluster join`, does not have.
    ///
    /// A key of the other command gives only a warning, because a machine may switch commands and keep its file: the
    /// one that created the cluster may rejoin it, and a joined one may restore a backup.
    fn foreign_key_effect(&self, file: &ConfigFile, entry: &ConfigEntry) -> Result<EntryEffect, EntryError> {
        let key = entry.key.as_str();
        if find_arg(self.root, key).is_some() {
            return Ok(EntryEffect::Warning(format!("{key} has no effect on `cluster join`")));
        }
        if self.find_join_arg(key).is_none() {
            return Err(unknown_key_error(entry, self.command));
        }
        if has_started(&file.data_dir) {
            return Ok(EntryEffect::Warning(format!("{key} has no effect without `cluster join`")));
        }

        // Continuing would create a new cluster when the user meant to join an existing one.
        // k3s has no `ca-hash`, so a file with one needs no advice for k3s.
        let k3s_advice = if file.text("ca-hash").is_some() { None } else { k3s::advice_for_any_value(key) };
        Err(EntryError::JoinOnly { key: key.to_owned(), k3s_advice })
    }

    /// Checks that `cluster` or `cluster join` accepts an entry.
    fn check_for_start(&self, entry: &ConfigEntry) -> Result<(), EntryError> {
        let key = entry.key.as_str();
        let (command, arg) = match find_arg(self.root, key) {
            Some(arg) => (self.root, arg),
            None => self.find_join_arg(key).ok_or_else(|| unknown_key_error(entry, self.root))?,
        };
        if COMMAND_LINE_ONLY_FLAGS.contains(&key) {
            return Err(EntryError::CommandLineOnly { key: key.to_owned() });
        }

        // The keys that the invoked command has are checked when they are converted to arguments.
        if !entry.value.is_null() && find_arg(self.command, key).is_none() {
            validated_arguments(command, arg, entry)?;
        }
        Ok(())
    }

    /// Returns the `join` subcommand, and its flag with this key.
    fn find_join_arg(&self, key: &str) -> Option<(&'a Command, &'a Arg)> {
        let join = self.root.find_subcommand("join")?;
        Some((join, find_arg(join, key)?))
    }

    fn scope(&self) -> Scope {
        if find_arg(self.command, "clean").is_some_and(|clean| self.is_on_command_line(clean)) {
            return Scope::KnownKeys;
        }

        match self.command.get_name() {
            "cluster" | "join" => Scope::All,
            "doctor" | "uninstall" => Scope::KnownKeys,
            _ => Scope::DataDirOnly,
        }
    }

    fn is_doctor(&self) -> bool {
        self.command.get_name() == "doctor"
    }

    fn is_on_command_line(&self, arg: &Arg) -> bool {
        self.matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
    }
}

impl ConfigFileArgs {
    /// Passes an error to `cluster doctor`, which reports it as a failed check and goes on with the others.
    fn defer_to_doctor(&mut self, error: &ConfigError) {
        self.args.push(format!("--config-error={error}"));
    }
}

fn unknown_key_error(entry: &ConfigEntry, command: &Command) -> EntryError {
    let key = entry.key.clone();
    match k3s::advice_for_key(entry) {
        Some(advice) => EntryError::K3sKey { key, advice },
        None => EntryError::UnknownKey { suggestion: nearest(command, &key), key },
    }
}
