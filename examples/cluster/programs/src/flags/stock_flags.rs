//! Helpers for parsing flags the way upstream's binaries do.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::OnceLock;

use clap::{Arg, ArgAction, Command, CommandFactory, FromArgMatches, value_parser};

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

/// The logging flags on this process's command line.
static LOG_FLAGS: OnceLock<LogFlags> = OnceLock::new();

fn with_logging_flags(ignored: &[IgnoredFlag]) -> impl Iterator<Item = IgnoredFlag> {
    let logs = LOGGING_FLAGS
        .map(|name| (name, "a process has one unbuffered log on stderr, filtered by level or RUST_LOG"));
    ignored.iter().copied().chain(logs)
}

/// Returns the clap command with the ignored flags and the logging flags added as hidden arguments.
pub fn command<F: CommandFactory>(ignored: &[IgnoredFlag]) -> Command {
    crate::flags::stock_defaults::augment(F::command()).args(with_logging_flags(ignored).map(|(name, _)| {
        let arg = Arg::new(name).long(name).hide(true).num_args(0..=1);
        arg.default_missing_value("true").action(ArgAction::Append)
    }))
}

/// Parses the command line and warns on stderr about flags that have no effect.
///
/// # Errors
/// Returns clap's errors, including the one for `--help`.
pub fn read<F: CommandFactory + FromArgMatches>(ignored: &[IgnoredFlag]) -> Result<F, clap::Error> {
    let command = with_own_log(command::<F>(ignored));
    let mut matches = command.clone().try_get_matches()?;
    crate::network::health::zpages::record_program(&command, &matches);
    let log =
        LogFlags { log_level: matches.remove_one(LOG_LEVEL), log_format: matches.remove_one(LOGGING_FORMAT) };
    LOG_FLAGS.get_or_init(|| log);
    warn_ignored(ignored, &matches);
    F::from_arg_matches(&matches)
}

/// Adds the logging flags that apply only to a component with a process of its own.
fn with_own_log(command: Command) -> Command {
    let format = Arg::new(LOGGING_FORMAT)
        .long(LOGGING_FORMAT)
        .value_name("FORMAT")
        .value_parser(value_parser!(LogFormat));
    let level = Arg::new(LOG_LEVEL).long(LOG_LEVEL).value_name("LEVEL").value_parser(value_parser!(LogLevel));
    command
        .mut_arg(LOGGING_FORMAT, |_| {
            format.overrides_with(LOGGING_FORMAT).help("The format of the log [default: text]")
        })
        .arg(level.overrides_with(LOG_LEVEL).help("The least severe messages to log; overrides --v"))
}

pub(crate) fn log_flags() -> LogFlags {
    LOG_FLAGS.get().copied().unwrap_or_default()
}

pub(crate) fn warn_ignored(ignored: &[IgnoredFlag], matches: &clap::ArgMatches) {
    for (name, reason) in with_logging_flags(ignored).filter(|(name, _)| matches.contains_id(name)) {
        note(&format!("--{name} has no effect: {reason}"));
    }
}

/// Parses feature gates such as `Name=true`, and warns on stderr about gates that have no effect.
///
/// # Errors
/// Fails if a value is not a boolean.
pub fn gates(
    list: &[String],
    known: &[&str],
) -> Result<BTreeMap<String, bool>, kube_cluster_compose::Failure> {
    let mut gates = parse_gates(list)?;
    for (name, _) in gates.extract_if(.., |name, _| !known.contains(&name.as_str())) {
        if kube_shared_telemetry::zpages::ZPage::of_gate(&name).is_none() {
            note(&format!("the feature gate {name} has no effect"));
        }
    }
    Ok(gates)
}

pub(crate) fn parse_gates(list: &[String]) -> Result<BTreeMap<String, bool>, kube_cluster_compose::Failure> {
    let mut gates = BTreeMap::new();
    for item in list.iter().filter(|item| !item.is_empty()) {
        let (name, value) = item.split_once('=').ok_or_else(|| format!("missing bool value for {item}"))?;
        let on = match value {
            "true" | "True" | "TRUE" | "t" | "T" | "1" => true,
            "false" | "False" | "FALSE" | "f" | "F" | "0" => false,
            _ => {
                let cause = format!("strconv.ParseBool: parsing {value:?}: invalid syntax");
                return Err(format!("invalid value of {name}={value}, err: {cause}").into());
            }
        };
        gates.insert(name.to_owned(), on);
    }
    Ok(gates)
}

/// Converts the `--v` verbosity to a `tracing` log level.
pub fn level(v: Option<u8>) -> Option<&'static str> {
    v.map(|level| match level {
        0..=3 => "info",
        _ => "debug",
    })
}

/// Prints a clap error and returns the exit code: success for `--help`, and upstream's failure code for an
/// invalid flag.
pub fn ended(error: &clap::Error) -> ExitCode {
    if stdio::print_clap_error(error) == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns a clap error's message without the usage text.
pub fn cause(error: &clap::Error) -> String {
    let text = error.to_string();
    let cause = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    cause.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns a "did you mean" suffix naming the flag closest to `key`, or an empty string.
pub fn nearest(command: &clap::Command, key: &str) -> String {
    let error = command
        .clone()
        .no_binary_name(true)
        .try_get_matches_from([format!("--{}", key.to_lowercase().replace(['_', '.'], "-"))])
        .err();
    let suggested = error
        .as_ref()
        .and_then(|error| error.get(clap::error::ContextKind::SuggestedArg))
        .map(ToString::to_string);
    let normalize = |text: &str| text.to_lowercase().replace(['-', '_', '.'], "");
    let respelled = command
        .get_arguments()
        .map(|arg| arg.get_long().unwrap_or(arg.get_id().as_str()))
        .find(|name| normalize(name) == normalize(key));
    let nearest = respelled.or(suggested.as_deref().map(|flag| flag.trim_start_matches('-')));
    nearest.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default()
}
