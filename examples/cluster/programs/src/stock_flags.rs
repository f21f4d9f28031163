//! Flags as upstream's programs have them.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Arg, ArgAction, Command, CommandFactory, FromArgMatches};

/// A flag that has no effect here, and why. It is taken all the same, so that upstream's manifests work unchanged.
pub type Ignored = (&'static str, &'static str);

/// How all of upstream's programs are told to log.
const LOGS: [&str; 7] = [
    "log-flush-frequency",
    "log-json-info-buffer-size",
    "log-json-split-stream",
    "log-text-info-buffer-size",
    "log-text-split-stream",
    "logging-format",
    "vmodule",
];

fn with_logs(ignored: &[Ignored]) -> impl Iterator<Item = Ignored> {
    let logs = LOGS.map(|name| (name, "logs are plain text on stderr, filtered by --v or RUST_LOG"));
    ignored.iter().copied().chain(logs)
}

/// The command with these flags and those about logs, which its help does not show.
pub fn command<F: CommandFactory>(ignored: &[Ignored]) -> Command {
    F::command().args(with_logs(ignored).map(|(name, _)| {
        let arg = Arg::new(name).long(name).hide(true).num_args(0..=1);
        arg.default_missing_value("true").action(ArgAction::Append)
    }))
}

/// Reads the command line; says on stderr which flags have no effect.
///
/// # Errors
/// As clap has them, among them the wish for help.
pub fn read<F: CommandFactory + FromArgMatches>(ignored: &[Ignored]) -> Result<F, clap::Error> {
    let matches = command::<F>(ignored).try_get_matches()?;
    note_ignored(ignored, &matches);
    F::from_arg_matches(&matches)
}

#[expect(clippy::print_stderr, reason = "logs are not set up yet, and a user should see it in any case")]
pub(crate) fn note_ignored(ignored: &[Ignored], matches: &clap::ArgMatches) {
    for (name, reason) in with_logs(ignored).filter(|(name, _)| matches.contains_id(name)) {
        eprintln!("note: --{name} has no effect: {reason}");
    }
}

/// Reads `Name=true` and the like; says on stderr which gates have no effect.
///
/// # Errors
/// A value that is neither true nor false.
#[expect(clippy::print_stderr, reason = "logs are not set up yet, and a user should see it in any case")]
pub fn gates(
    list: &[String],
    known: &[&str],
) -> Result<BTreeMap<String, bool>, kube_cluster_compose::Failure> {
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
        if known.contains(&name) {
            gates.insert(name.to_owned(), on);
        } else {
            eprintln!("note: the feature gate {name} has no effect");
        }
    }
    Ok(gates)
}

/// The level of logs that `--v` asks for, in the subscriber's words.
pub fn level(v: Option<u8>) -> Option<&'static str> {
    v.map(|level| match level {
        0 | 1 => "warn",
        2 | 3 => "info",
        _ => "debug",
    })
}

/// Says what is wrong with a command line, and how the program ends: help is no failure, and a wrong flag is the same as upstream's.
pub fn ended(error: &clap::Error) -> ExitCode {
    _ = error.print();
    if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// An error of clap without its usage.
#[doc(hidden)]
pub fn cause(error: &clap::Error) -> String {
    let text = error.to_string();
    let cause = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    cause.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A question that names the flag most like `key`, if there is one.
#[doc(hidden)]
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
    let plain = |text: &str| text.to_lowercase().replace(['-', '_', '.'], "");
    let respelled = command
        .get_arguments()
        .map(|arg| arg.get_long().unwrap_or(arg.get_id().as_str()))
        .find(|name| plain(name) == plain(key));
    let nearest = respelled.or(suggested.as_deref().map(|flag| flag.trim_start_matches('-')));
    nearest.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default()
}
