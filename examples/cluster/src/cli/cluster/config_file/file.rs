//! Finds and reads the file, and decides which of its entries a command takes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use kube_cluster_machine::{admin, has_joined};
use kube_cluster_programs::host;
use kube_cluster_programs::stock_flags::nearest;

use super::document::{self, Entry, Value};
use super::{CONFIG, DATA_DIR, ONE_TIME, arguments, find, misnamed};
use crate::cli::cluster::flags::paths::takes;

/// The file in the data directory that is read unless `--config` names another.
pub(super) const FILE: &str = "config.yaml";

/// The configuration file. A missing `config.yaml` has no entries.
pub(crate) struct ConfigFile {
    path: PathBuf,
    entries: Vec<Entry>,
    /// As the command line or the file has it.
    pub(crate) data_dir: PathBuf,
}

/// What the file adds to a command line.
#[derive(Default)]
pub(super) struct Additions {
    pub(super) words: Vec<String>,
    pub(super) locations: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

/// How much of the file a command takes.
#[derive(Clone, Copy, PartialEq)]
enum Share {
    /// It starts the machine's cluster or node.
    All,
    /// It is about either.
    Known,
    /// Its other flags may mean something else.
    DataDir,
}

/// The command that was typed.
struct Invocation<'a> {
    root: &'a Command,
    command: &'a Command,
    matches: &'a ArgMatches,
}

pub(super) fn additions(root: &Command, matches: &ArgMatches) -> Result<Additions, String> {
    let (typed, mut additions) = (Invocation::new(root, matches), Additions::default());
    if find(typed.command, DATA_DIR).is_none() {
        return Ok(additions);
    }
    let file = ConfigFile::read(typed.matches)?;
    if typed.share() == Share::All || typed.command.get_name() == "doctor" {
        additions.warnings = file.misnamed(&typed)?;
    }
    for entry in &file.entries {
        let location = format!("{}:{}", file.path.display(), entry.line);
        let at = |text| format!("{location}: {text}");
        match file.use_of(entry, &typed).map_err(at)? {
            Use::Nothing => {}
            Use::Warning(warning) => additions.warnings.push(at(warning)),
            Use::Words(words) => {
                additions.words.extend(words);
                additions.locations.insert(entry.key.clone(), location);
            }
        }
    }
    Ok(additions)
}

enum Use {
    Nothing,
    Warning(String),
    Words(Vec<String>),
}

impl<'a> Invocation<'a> {
    fn new(root: &'a Command, mut matches: &'a ArgMatches) -> Self {
        let mut command = root;
        while let Some((name, inner)) = matches.subcommand() {
            (command, matches) = (command.find_subcommand(name).unwrap_or(command), inner);
        }
        Self { root, command, matches }
    }

    fn has(&self, arg: &Arg) -> bool {
        self.matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
    }

    fn share(&self) -> Share {
        match self.command.get_name() {
            _ if find(self.command, "clean").is_some_and(|clean| self.has(clean)) => Share::Known,
            "cluster" | "join" => Share::All,
            "doctor" => Share::Known,
            _ => Share::DataDir,
        }
    }
}

fn typed_path<'m>(matches: &'m ArgMatches, id: &str) -> Option<&'m PathBuf> {
    matches.try_get_one(id).ok()?.filter(|_| matches.value_source(id) == Some(ValueSource::CommandLine))
}

impl ConfigFile {
    /// Reads the file that a command line names, or that of its data directory.
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, String> {
        let (named, typed_dir) = (typed_path(matches, CONFIG), typed_path(matches, "data_dir"));
        let usual_dir = typed_dir.cloned().unwrap_or_else(host::default_data_dir);
        let path = named.cloned().unwrap_or_else(|| usual_dir.join(FILE));
        // A dangling link is an error: its disk may be missing.
        let text = match named.is_some() || path.symlink_metadata().is_ok() {
            true => {
                kube_api_compat::text::read(&path).map_err(|error| format!("{}: {error}", path.display()))?
            }
            false => String::new(),
        };
        let entries = document::entries(&text)
            .map_err(|error| format!("{}:{}: {}", path.display(), error.line, error.cause))?;
        let mut file = Self { path, entries, data_dir: usual_dir };
        if let (None, Some(dir)) = (typed_dir, file.text(DATA_DIR).and_then(|dir| host::absolute(dir).ok())) {
            file.data_dir = dir;
        }
        Ok(file)
    }

    /// The value of a key, if it is a scalar.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.entries.iter().find(|entry| entry.key == key && !entry.value.is_null())?.value.text()
    }

    /// Warnings about files that were meant to be read. Before the first start, which stores some settings for good, a configuration that
    /// is only in such a file is an error.
    fn misnamed(&self, typed: &Invocation<'_>) -> Result<Vec<String>, String> {
        let mut warnings = Vec::new();
        if let (None, Some(dir)) = (typed_path(typed.matches, CONFIG), self.path.parent()) {
            warnings = misnamed::find(dir, "config");
            if !warnings.is_empty() && !self.path.exists() && !has_started(dir) {
                return Err(warnings.swap_remove(0));
            }
            let other = self.data_dir.join(FILE);
            if other.exists() && other.canonicalize().ok() != self.path.canonicalize().ok() {
                warnings.push(format!("{} is not read, since {} is", other.display(), self.path.display()));
            }
        }
        Ok([warnings, misnamed::find(&self.data_dir, "registries")].concat())
    }

    fn use_of(&self, entry: &Entry, typed: &Invocation<'_>) -> Result<Use, String> {
        let (key, share) = (entry.key.as_str(), typed.share());
        let arg = find(typed.command, key);
        if ONE_TIME.contains(&key) && (arg.is_some() || share == Share::All) {
            return Err(format!("{key} is only for the command line"));
        }
        let Some(arg) = arg else {
            return if share == Share::All {
                self.foreign(key, typed).map(Use::Warning)
            } else {
                Ok(Use::Nothing)
            };
        };
        let earlier_name = || admin::earlier_node_name(&self.data_dir, entry.value.text()?);
        Ok(match &entry.value {
            _ if typed.has(arg) || (share == Share::DataDir && key != DATA_DIR) => Use::Nothing,
            Value::Plain(text) if text == "~" && takes::<PathBuf>(arg) => Use::Warning(format!(
                "{key} is not set, since ~ alone is YAML's null: the home directory is ~/"
            )),
            value if value.is_null() => Use::Nothing,
            Value::Plain(_)
                if key == "node-name"
                    && let Some(name) = earlier_name() =>
            {
                Use::Words(vec![format!("--{key}={name}")])
            }
            _ => Use::Words(arguments::checked(typed.command, arg, entry)?),
        })
    }

    /// A warning about a key of the other command that starts a machine, or an error. The file outlives the machine's role: a first
    /// machine joins again, and a joined one gets a backup restored.
    fn foreign(&self, key: &str, typed: &Invocation<'_>) -> Result<String, String> {
        let is_of_join = typed.root.find_subcommand("join").is_some_and(|join| find(join, key).is_some());
        if find(typed.root, key).is_some() {
            Ok(format!("{key} has no effect on `cluster join`"))
        } else if !is_of_join {
            Err(format!("unknown key {key:?}{}", nearest(typed.command, key)))
        } else if has_started(&self.data_dir) {
            Ok(format!("{key} has no effect without `cluster join`"))
        } else {
            // It would found a cluster where its user wants to join one.
            Err(format!("{key} is a flag of `cluster join`"))
        }
    }
}

fn has_started(data_dir: &Path) -> bool {
    data_dir.join("pki/ca.key").exists() || has_joined(data_dir)
}
