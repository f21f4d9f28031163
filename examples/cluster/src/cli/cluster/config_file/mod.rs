//! The configuration file: YAML whose keys are the names of the flags.
//!
//! It is turned into arguments by what clap knows of the command, so every flag is a key, with the same checks.

mod arguments;
mod document;
mod file;
mod misnamed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::Flags;
use super::flags::paths::with_home_expansion;
pub(super) use file::ConfigFile;

const CONFIG: &str = "config";
const DATA_DIR: &str = "data-dir";
/// Flags that a file must not have, since it is read at every start.
pub(super) const ONE_TIME: [&str; 7] =
    [CONFIG, "clean", "certificates-only", "dry-run", "force", "help", "version"];
/// Flags whose values are never printed.
pub(super) const SECRETS: [&str; 2] = ["token", "certificate-key"];
pub(super) const REDACTED: &str = "<redacted>";

/// A command line with what the file adds to it.
pub(super) struct Resolved {
    pub(super) matches: ArgMatches,
    /// `FILE:LINE` of each flag that the file has set.
    pub(super) locations: BTreeMap<String, String>,
}

/// Reads a command line, and beneath it the configuration file. Warnings go to stderr.
pub(super) fn parse<C: CommandFactory + FromArgMatches>(
    typed: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<C, clap::Error> {
    let words = typed.into_iter().map(Into::into).collect();
    C::from_arg_matches_mut(&mut resolve(with_config(C::command()), words)?.matches)
}

#[expect(clippy::print_stderr, reason = "a user should see these whatever the log level")]
pub(super) fn resolve(mut command: Command, mut words: Vec<OsString>) -> Result<Resolved, clap::Error> {
    let invalid = |why: String| clap::Error::raw(ErrorKind::InvalidValue, why + "\n");
    let mut locations = BTreeMap::new();
    // What is required may be in the file.
    if let Ok(typed) = command.clone().ignore_errors(true).try_get_matches_from(&words) {
        let additions = file::additions(&command, &typed).map_err(invalid)?;
        additions.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
        words.splice(end..end, additions.words.into_iter().map(OsString::from));
        locations = additions.locations;
    }
    Ok(Resolved { matches: command.try_get_matches_from_mut(words)?, locations })
}

/// The command line of a cluster, with `--config`.
pub(super) fn cluster_command() -> Command {
    with_config(Flags::command())
}

/// Gives `--config` to every command that has `--data-dir`, and has all paths expand `~`.
pub(super) fn with_config(command: Command) -> Command {
    let help = "A YAML file whose keys are the names of flags; the command line takes precedence [default: DATA_DIR/config.yaml]";
    let config = Arg::new(CONFIG)
        .long(CONFIG)
        .value_name("FILE")
        .value_parser(clap::value_parser!(PathBuf))
        .help(help);
    let takes_it = find(&command, DATA_DIR).is_some() && find(&command, CONFIG).is_none();
    command.args(takes_it.then_some(config)).mut_args(with_home_expansion).mut_subcommands(with_config)
}

/// A flag's key in the file.
pub(super) fn key(arg: &Arg) -> &str {
    arg.get_long().unwrap_or(arg.get_id().as_str())
}

fn find<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|arg| key(arg) == name)
}
