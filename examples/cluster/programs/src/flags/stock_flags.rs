//! Parses flags the way upstream's binaries do: ignored flags, logging flags and feature gates.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::OnceLock;

use clap::error::ContextKind;
use clap::{Arg, ArgAction, Command, CommandFactory, FromArgMatches, value_parser};
use kube_cluster_compose::Failure;
use kube_shared_telemetry::zpages::ZPage;

use crate::flags::stock_defaults;
use crate::network::health::zpages;
use crate::output::logging::{LogFlags, LogFormat, LogLevel};
use crate::output::stdio;
use crate::system::process_state::note;

/// The name of an ignored flag and the reason. The flag is still accepted, so that upstream's manifests work
/// unchanged.
pub type IgnoredFlag = (&'static str, &'static str);

/// The logging flags common to all upstream binaries.
const LOGGING_FLAGS: [&str; 7] = [
    "log-flush-frequency",
    "log-json-info-buffer-size",
    "log-json-split-stream",
    "log-text-info-buffer-size",
    "log-text-split-stream",
    LOGGING_FORMAT,
    "vmodule",
];
const LOGGING_FORMAT: &str = "logging-format";
const LOG_LEVEL: &str = "log-level";

/// The lowest `--v` that enables debug messages.
const DEBUG_VERBOSITY: u8 = 4;

/// The logging flags on this process's command line.
static LOG_FLAGS: OnceLock<LogFlags> = OnceLock::new();

fn with_logging_flags(ignored: &[IgnoredFlag]) -> impl Iterator<Item = IgnoredFlag> {
    let logs = LOGGING_FLAGS
        .map(|name| (name, "a process has one unbuffered log on stderr, filtered by level or RUST_LOG"));
    ignored.iter().copied().chain(logs)
}

/// Returns the clap command with the ignored flags and the logging flags added as hidden arguments.
pub fn command<F: CommandFactory>(ignored: &[IgnoredFlag]) -> Command {
    let hidden = with_logging_flags(ignored).map(|(name, _)| ignored_arg(name));
    stock_defaults::augment(F::command()).args(hidden)
}

/// Returns a hidden argument that may be repeated and takes an optional value, so that it fits any type of flag.
fn ignored_arg(name: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .hide(true)
        .num_args(0..=1)
        .default_missing_value("true")
        .action(ArgAction::Append)
}

/// Parses the command line and warns on stderr about flags that have no effect.
///
/// # Errors
/// Returns clap's errors, including the one for `--help`.
pub fn read<F: CommandFactory + FromArgMatches>(ignored: &[IgnoredFlag]) -> Result<F, clap::Error> {
    let command = with_own_log(command::<F>(ignored));
    let mut matches = command.clone().try_get_matches()?;
    zpages::record_program(&command, &matches);

    // Removing `--logging-format` from the matches keeps it from being reported as ignored.
    let log_level = matches.remove_one(LOG_LEVEL);
    let log_format = matches.remove_one(LOGGING_FORMAT);
    LOG_FLAGS.get_or_init(|| LogFlags { log_level, log_format });

    warn_ignored(ignored, &matches);
    F::from_arg_matches(&matches)
}

/// Adds the logging flags that apply only to a component with a process of its own.
fn with_own_log(command: Command) -> Command {
    let format = Arg::new(LOGGING_FORMAT)
        .long(LOGGING_FORMAT)
        .value_name("FORMAT")
        .value_parser(value_parser!(LogFormat))
        .overrides_with(LOGGING_FORMAT)
        .help("The format of the log [default: text]");
    let level = Arg::new(LOG_LEVEL)
        .long(LOG_LEVEL)
        .value_name("LEVEL")
        .value_parser(value_parser!(LogLevel))
        .overrides_with(LOG_LEVEL)
        .help("The least severe messages to log; overrides --v");

    // The command already has `--logging-format` as an ignored flag, which is replaced.
    command.mut_arg(LOGGING_FORMAT, |_| format).arg(level)
}

/// Returns the logging flags that [`read`] found.
pub(crate) fn log_flags() -> LogFlags {
    LOG_FLAGS.get().copied().unwrap_or_default()
}

/// Warns on stderr about each ignored flag that was given.
pub(crate) fn warn_ignored(ignored: &[IgnoredFlag], matches: &clap::ArgMatches) {
    for (name, reason) in with_logging_flags(ignored) {
        if matches.contains_id(name) {
            note(&format!("--{name} has no effect: {reason}"));
        }
    }
}

/// Parses feature gates such as `Name=true`, and warns on stderr about gates that have no effect.
///
/// # Errors
/// Fails if a value is not a boolean.
pub fn gates(list: &[String], known: &[&str]) -> Result<BTreeMap<String, bool>, Failure> {
    let mut gates = BTreeMap::new();
    for (name, is_on) in parse_gates(list)? {
        if known.contains(&name.as_str()) {
            gates.insert(name, is_on);
        } else if ZPage::of_gate(&name).is_none() {
            note(&format!("the feature gate {name} has no effect"));
        }
    }
    Ok(gates)
}

/// Parses `Name=bool` settings, with upstream's error messages. The last setting of a gate wins.
pub(crate) fn parse_gates(list: &[String]) -> Result<BTreeMap<String, bool>, Failure> {
    let mut gates = BTreeMap::new();
    for item in list.iter().filter(|item| !item.is_empty()) {
        let (name, value) = item.split_once('=').ok_or_else(|| format!("missing bool value for {item}"))?;
        let Some(is_on) = parse_go_bool(value) else {
            let cause = format!("strconv.ParseBool: parsing {value:?}: invalid syntax");
            return Err(format!("invalid value of {name}={value}, err: {cause}").into());
        };
        gates.insert(name.to_owned(), is_on);
    }
    Ok(gates)
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(crate) fn parse_go_bool(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Some(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Some(false),
        _ => None,
    }
}

/// Converts the `--v` verbosity to a `tracing` log level.
pub fn level(verbosity: Option<u8>) -> Option<&'static str> {
    verbosity.map(|verbosity| if verbosity >= DEBUG_VERBOSITY { "debug" } else { "info" })
}

/// Prints a clap error and returns the exit code: success for `--help`, and upstream's failure code for an
/// invalid flag.
pub fn report_error(error: &clap::Error) -> ExitCode {
    let clap_exit_code = stdio::print_clap_error(error);
    if clap_exit_code == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns a clap error's message on one line, without the usage text.
pub fn cause(error: &clap::Error) -> String {
    let text = error.to_string();
    let first_paragraph = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    first_paragraph.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns a "did you mean" suffix naming the flag closest to `key`, or an empty string.
pub fn nearest(command: &Command, key: &str) -> String {
    match respelled_flag(command, key).or_else(|| suggested_flag(command, key)) {
        Some(name) => format!("; did you mean {name:?}?"),
        None => String::new(),
    }
}

/// Returns the flag that differs from `key` only in case and separators.
fn respelled_flag(command: &Command, key: &str) -> Option<String> {
    let normalize = |text: &str| text.to_lowercase().replace(['-', '_', '.'], "");
    command
        .get_arguments()
        .map(|arg| arg.get_long().unwrap_or(arg.get_id().as_str()))
        .find(|name| normalize(name) == normalize(key))
        .map(str::to_owned)
}

/// Returns the flag that clap suggests for `key`. clap offers suggestions only as part of a parse error.
fn suggested_flag(command: &Command, key: &str) -> Option<String> {
    let argument = format!("--{}", key.to_lowercase().replace(['_', '.'], "-"));
    let error = command.clone().no_binary_name(true).try_get_matches_from([argument]).err()?;
    let suggested = error.get(ContextKind::SuggestedArg)?.to_string();
    Some(suggested.trim_start_matches('-').to_owned())
}
