//! The configuration file: YAML whose keys are the names of the flags.
//!
//! It is turned into arguments by what clap knows of the command, so every flag is a key, with the same checks.

mod document;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};
use kube_cluster_programs::host;
use kube_cluster_programs::stock_flags::{cause, nearest};

use super::Flags;
use document::Entry;

/// The file in the data directory that is read unless `--config` names another.
const FILE: &str = "config.yaml";
const CONFIG: &str = "config";
const DATA_DIR: &str = "data-dir";
/// What a file that is read at every start must not say.
const ONE_TIME: [&str; 4] = [CONFIG, "clean", "certificates-only", "help"];

/// Reads a command line, and beneath it the configuration file.
pub(super) fn parse<C: CommandFactory + FromArgMatches>(
    typed: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<C, clap::Error> {
    let (mut command, mut words) =
        (with_config(C::command()), Vec::from_iter(typed.into_iter().map(Into::into)));
    // What is required may be in the file.
    if let Ok(matches) = command.clone().ignore_errors(true).try_get_matches_from(&words) {
        let more = arguments(&command, &matches)
            .map_err(|why| clap::Error::raw(ErrorKind::InvalidValue, why + "\n"))?;
        let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
        words.splice(end..end, more.into_iter().map(OsString::from));
    }
    C::from_arg_matches_mut(&mut command.try_get_matches_from_mut(words)?)
}

/// The command line of a cluster, with `--config`.
pub(super) fn cluster_command() -> Command {
    with_config(Flags::command())
}

/// Gives `--config` to every command that has `--data-dir`.
fn with_config(command: Command) -> Command {
    let help = "A YAML file whose keys are the names of flags; the command line takes precedence [default: DATA_DIR/config.yaml]";
    let config = Arg::new(CONFIG)
        .long(CONFIG)
        .value_name("FILE")
        .value_parser(clap::value_parser!(PathBuf))
        .help(help);
    let takes_it = find(&command, DATA_DIR).is_some() && find(&command, CONFIG).is_none();
    command.args(takes_it.then_some(config)).mut_subcommands(with_config)
}

fn name(arg: &Arg) -> &str {
    arg.get_long().unwrap_or(arg.get_id().as_str())
}

fn find<'c>(command: &'c Command, key: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|arg| name(arg) == key)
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

/// What the file adds to the command that was typed.
fn arguments(root: &Command, matches: &ArgMatches) -> Result<Vec<String>, String> {
    let (mut command, mut matches) = (root, matches);
    while let Some((name, inner)) = matches.subcommand() {
        (command, matches) = (command.find_subcommand(name).unwrap_or(command), inner);
    }
    let is_typed = |arg: &Arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
    let Some((path, text)) = find(command, DATA_DIR).map(|_| read(matches)).transpose()?.flatten() else {
        return Ok(Vec::new());
    };
    let share = match command.get_name() {
        _ if find(command, "clean").is_some_and(is_typed) => Share::Known,
        "cluster" | "join" => Share::All,
        "doctor" => Share::Known,
        _ => Share::DataDir,
    };
    let mut words = Vec::new();
    for entry in document::entries(&text).map_err(|why| format!("{}: {why}", path.display()))? {
        let at = |why| format!("{}:{}: {why}", path.display(), entry.line);
        match find(command, &entry.key) {
            Some(_) if ONE_TIME.contains(&entry.key.as_str()) => {
                return Err(at(format!("{} is only for the command line", entry.key)));
            }
            Some(arg) if is_typed(arg) || (share == Share::DataDir && entry.key != DATA_DIR) => {}
            Some(arg) => words.extend(checked(command, arg, &entry).map_err(at)?),
            None if share == Share::All => return Err(at(unknown(root, command, &entry.key))),
            None => {}
        }
    }
    Ok(words)
}

fn read(matches: &ArgMatches) -> Result<Option<(PathBuf, String)>, String> {
    let path = |id| matches.try_get_raw(id).ok()??.next().map(Path::new);
    let usual = || path("data_dir").map_or_else(host::default_data_dir, Path::to_owned).join(FILE);
    let Some(path) = path(CONFIG).map(Path::to_owned).or_else(|| Some(usual()).filter(|file| file.exists()))
    else {
        return Ok(None);
    };
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(Some((path, text)))
}

/// What clap has against these words alone.
fn objection(command: &Command, words: &[String]) -> Option<clap::Error> {
    command.clone().no_binary_name(true).try_get_matches_from(words).err()
}

fn checked(command: &Command, arg: &Arg, entry: &Entry) -> Result<Vec<String>, String> {
    let words = entry.arguments(arg).map_err(|why| format!("{}: {why}", entry.key))?;
    match objection(command, &words).filter(|error| error.kind() != ErrorKind::MissingRequiredArgument) {
        Some(error) => Err(cause(&error)),
        None => Ok(words),
    }
}

fn unknown(root: &Command, command: &Command, key: &str) -> String {
    match root.find_subcommand("join").map(|join| [join, root].map(|one| find(one, key).is_some())) {
        Some([true, _]) => format!("{key} is a flag of `cluster join`"),
        Some([_, true]) => format!("{key} is a flag of the first machine, not of `cluster join`"),
        _ => format!("unknown key {key:?}{}", nearest(command, key)),
    }
}
