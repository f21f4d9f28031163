//! The configuration file: a YAML map whose keys are flag names.
//!
//! The file is converted to arguments using clap's command definition, so every flag is a valid key and gets
//! the same validation.
//!
//! | Module | Purpose |
//! |---|---|
//! | `file`, `document` | Locate the file, and parse it into entries |
//! | `invocation` | Selects the entries that apply to the invoked command |
//! | `arguments` | Converts an entry to arguments |
//! | `k3s`, `misnamed` | Explain the keys of k3s, and files that are not read |

mod arguments;
mod document;
mod error;
mod file;
mod invocation;
mod k3s;
mod misnamed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};
use kube_cluster_programs::stdio;

use super::Flags;
use super::flags::EMPTY_CONFIG_FLAG;
use super::flags::paths::with_home_expansion;
pub(super) use error::{ResolveError, clap_message};
pub(super) use file::ConfigFile;
use invocation::Invocation;

const CONFIG: &str = "config";
const CONFIG_HELP: &str = "A YAML file whose keys are the names of flags; the command line takes precedence [default: DATA_DIR/config.yaml]";
const DATA_DIR: &str = "data-dir";
/// Flags that are not allowed in the config file, because the file is read on every start.
pub(super) const COMMAND_LINE_ONLY_FLAGS: [&str; 10] = [
    CONFIG,
    EMPTY_CONFIG_FLAG,
    "clean",
    "certificates-only",
    "dry-run",
    "force",
    "help",
    "max-grace-period",
    "version",
    "yes",
];
/// Flags whose values are redacted in all output.
pub(super) const SECRET_FLAGS: [&str; 2] = ["token", "certificate-key"];
pub(super) const REDACTED: &str = "<redacted>";

/// A parsed command line, merged with the config file.
pub(super) struct ResolvedArgs {
    pub(super) matches: ArgMatches,
    /// The `FILE:LINE` location of each flag that the config file set.
    pub(super) locations: BTreeMap<String, String>,
}

/// Parses a command line merged with the config file, where the command line takes precedence. Prints
/// warnings to stderr.
pub(super) fn parse<C: CommandFactory + FromArgMatches>(
    command_line: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<C, clap::Error> {
    parse_with(C::command(), command_line)
}

/// Parses like [`parse`], with a modified definition of `C`.
pub(super) fn parse_with<C: FromArgMatches>(
    definition: Command,
    command_line: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<C, clap::Error> {
    let args = command_line.into_iter().map(Into::into).collect();
    let mut resolved = resolve(with_config(definition), args)?;
    C::from_arg_matches_mut(&mut resolved.matches)
}

/// Adds the config file's entries to `args`, and parses them. `command` must come from [`with_config`].
pub(super) fn resolve(mut command: Command, mut args: Vec<OsString>) -> Result<ResolvedArgs, ResolveError> {
    let mut locations = BTreeMap::new();

    // The first pass finds the file. It ignores errors, because required arguments may be in that file.
    if let Ok(first_pass) = command.clone().ignore_errors(true).try_get_matches_from(&args) {
        let additions = Invocation::new(&command, &first_pass).config_file_args()?;
        for warning in &additions.warnings {
            stdio::eprint_line(format!("warning: {warning}"));
        }

        // After `--`, the added flags would be taken for positional arguments.
        let end = args.iter().position(|word| word == "--").unwrap_or(args.len());
        args.splice(end..end, additions.args.into_iter().map(OsString::from));
        locations = additions.locations;
    }

    let matches = command.try_get_matches_from_mut(args).map_err(ResolveError::Arguments)?;
    Ok(ResolvedArgs { matches, locations })
}

/// Returns the clap command for the flags of `cluster`, including `--config`.
pub(super) fn cluster_command() -> Command {
    with_config(Flags::command())
}

/// Adds `--config` to every command that has `--data-dir`, and enables `~` expansion for all paths.
pub(super) fn with_config(mut command: Command) -> Command {
    if has_data_dir(&command) && find_arg(&command, CONFIG).is_none() {
        let config = Arg::new(CONFIG)
            .long(CONFIG)
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help(CONFIG_HELP);
        command = command.arg(config);
    }
    command.mut_args(with_home_expansion).mut_subcommands(with_config)
}

/// Returns a flag's key in the config file.
pub(super) fn key(arg: &Arg) -> &str {
    arg.get_long().unwrap_or(arg.get_id().as_str())
}

fn has_data_dir(command: &Command) -> bool {
    // `create` has a hidden `--data-dir`, only to refuse it.
    find_arg(command, DATA_DIR).is_some_and(|arg| !arg.is_hide_set())
}

fn find_arg<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|arg| key(arg) == name)
}
