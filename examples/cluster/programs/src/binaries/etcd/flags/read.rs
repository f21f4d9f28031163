//! Builds the settings from the command line, the environment and an optional config file, following etcd's
//! rules: a config file overrides both other sources, and setting both a flag and its environment variable is
//! an error.

use std::fmt::Write;

use super::definition::{FlagAction, FlagDefinition, TlsSide};
use super::settings::EtcdSettings;
use super::{EtcdCliAction, file, table};

/// The prefix of etcd's environment variables.
const ENV_PREFIX: &str = "ETCD_";

/// An error in etcd's flags, environment variables or config file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FlagError {
    /// The command line is malformed. Reported with the usage text, as Go's `flag` package does.
    Usage(String),
    /// A value is invalid.
    Value(String),
}

/// Raw values, each with its flag and the name to use for it in error messages.
type RawFlagValues = Vec<(FlagDefinition, String, String)>;

/// The parsed etcd settings, with the warnings that parsing produced.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ParsedSettings {
    pub(crate) settings: EtcdSettings,
    /// The messages to log once logging is initialized.
    pub(crate) notes: Vec<String>,
}

/// The parsed command line.
#[derive(Default)]
struct CommandLine {
    values: RawFlagValues,
    file: Option<String>,
    command: Option<EtcdCliAction>,
}

/// Parses the arguments, the environment and the config file. `env` is the whole environment.
pub(crate) fn read(
    defaults: EtcdSettings,
    args: impl Iterator<Item = String>,
    env: impl Iterator<Item = (String, String)>,
) -> Result<EtcdCliAction, FlagError> {
    let line = parse_command_line(args)?;
    if let Some(command) = line.command {
        return Ok(command);
    }
    let mut env: Vec<_> = env.filter(|(name, _)| name.starts_with(ENV_PREFIX)).collect();
    env.sort();
    let from_env =
        env.iter().find(|(name, _)| name == &env_var_name("config-file")).map(|(_, value)| value.clone());
    let mut read = ParsedSettings { settings: defaults, notes: Vec::new() };
    if let Some(path) = line.file.or(from_env).filter(|path| !path.is_empty()) {
        read.notes.push(format!(
            "using the configuration file {path}: other flags and environment variables are ignored"
        ));
        for (flag, name, value) in file::read_values(&path, &mut read.notes).map_err(FlagError::Value)? {
            read.set(flag, &name, &value).map_err(FlagError::Value)?;
        }
    } else {
        for (flag, name, value) in
            line.values.iter().chain(&flags_from_env(&line.values, env, &mut read.notes)?)
        {
            let to_error = if name.starts_with(ENV_PREFIX) { FlagError::Value } else { FlagError::Usage };
            read.set(*flag, name, value).map_err(to_error)?;
        }
    }
    read.settings.validate().map_err(FlagError::Value)?;
    Ok(EtcdCliAction::Serve(Box::new(read)))
}

/// Parses the command line as Go's `flag` package does: one or two dashes, `--name=value` or `--name value`,
/// and boolean flags without a value.
fn parse_command_line(args: impl Iterator<Item = String>) -> Result<CommandLine, FlagError> {
    let mut line = CommandLine::default();
    let mut args = args;
    while let Some(arg) = args.next() {
        let Some(word) =
            arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')).filter(|word| !word.is_empty())
        else {
            return Err(FlagError::Value(format!("'{arg}' is not a valid flag")));
        };
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (word, None),
        };
        match name {
            "h" | "help" => line.command = Some(EtcdCliAction::Help),
            "version" => line.command = Some(EtcdCliAction::Version),
            "config-file" => line.file = Some(require_value(name, value, &mut args)?),
            _ => line.values.push(parse_flag(name, value, &mut args)?),
        }
        if line.command.is_some() {
            break;
        }
    }
    Ok(line)
}

fn parse_flag(
    name: &str,
    value: Option<String>,
    args: &mut impl Iterator<Item = String>,
) -> Result<(FlagDefinition, String, String), FlagError> {
    let unknown = || FlagError::Usage(format!("flag provided but not defined: -{name}"));
    let flag = table::find(name).ok_or_else(unknown)?;
    let value = match (flag.kind, value) {
        (super::value::FlagValueKind::Bool, None) => "true".into(),
        (_, value) => require_value(name, value, args)?,
    };
    Ok((flag, format!("flag -{name}"), value))
}

fn require_value(
    name: &str,
    value: Option<String>,
    args: &mut impl Iterator<Item = String>,
) -> Result<String, FlagError> {
    value.or_else(|| args.next()).ok_or_else(|| FlagError::Usage(format!("flag needs an argument: -{name}")))
}

/// Returns the name of a flag's environment variable.
pub(super) fn env_var_name(name: &str) -> String {
    format!("{ENV_PREFIX}{}", name.to_uppercase().replace('-', "_"))
}

/// Returns the environment variables that correspond to flags. Reports unrecognized `ETCD_` variables in
/// `notes`, and rejects a variable whose flag is also set.
fn flags_from_env(
    from_args: &RawFlagValues,
    env: Vec<(String, String)>,
    notes: &mut Vec<String>,
) -> Result<RawFlagValues, FlagError> {
    let mut values = RawFlagValues::new();
    for (name, value) in env {
        let flag = name.strip_prefix(ENV_PREFIX).map(|rest| rest.to_lowercase().replace('_', "-"));
        match flag.and_then(|flag| table::find(&flag)) {
            // An empty variable counts as unset, as in etcd.
            Some(_) if value.is_empty() => {}
            Some(flag) if from_args.iter().any(|(other, _, _)| other.name == flag.name) => {
                return Err(FlagError::Value(format!(
                    "conflicting environment variable {name:?} is shadowed by corresponding command-line flag \
                     (either unset environment variable or disable flag)"
                )));
            }
            Some(flag) => values.push((flag, name, value)),
            None if name == env_var_name("config-file") => {}
            None => notes.push(format!("unrecognized environment variable {name}={value}")),
        }
    }
    Ok(values)
}

impl ParsedSettings {
    /// Applies a flag's value to the settings. `name` is the form in which it was given, for error messages.
    fn set(&mut self, flag: FlagDefinition, name: &str, value: &str) -> Result<(), String> {
        let invalid = |reason: String| match (flag.kind, reason.as_str(), name.strip_prefix("flag ")) {
            (super::value::FlagValueKind::Bool, "parse error", Some(name)) => {
                format!("invalid boolean value {value:?} for {name}: {reason}")
            }
            _ => format!("invalid value {value:?} for {name}: {reason}"),
        };
        flag.kind.check(value).map_err(invalid)?;
        let is_default = |default_value: &str| {
            value == default_value
                || super::value::parse_bool(value)
                    .is_ok_and(|on| default_value == if on { "true" } else { "false" })
        };
        match flag.action {
            FlagAction::Set(set) => set(&mut self.settings, value).map_err(invalid),
            FlagAction::SetTls(TlsSide::Clients, set) => {
                set(&mut self.settings.client_tls, value).map_err(invalid)
            }
            FlagAction::SetTls(TlsSide::Peers, set) => {
                set(&mut self.settings.peer_tls, value).map_err(invalid)
            }
            FlagAction::Ignore(default_value) => {
                if !is_default(default_value) {
                    self.notes.push(format!("--{} has no effect: {}", flag.name, flag.help));
                }
                Ok(())
            }
            FlagAction::Reject(only) if is_default(only) => Ok(()),
            FlagAction::Reject(_) => Err(invalid(flag.help.to_lowercase().trim_end_matches('.').to_owned())),
        }
    }
}

/// Returns the help text, which describes every flag.
pub(crate) fn usage() -> String {
    let mut text = String::from(USAGE);
    let write_section = |text: &mut String, title: &str, include: fn(&FlagAction) -> bool| {
        text.push_str(title);
        for flag in table::all().filter(|flag| include(&flag.action)) {
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "  --{}{}\n        {}", flag.name, flag.kind.placeholder(), flag.help);
        }
    };
    write_section(&mut text, "\nFlags:\n", |does| {
        matches!(does, FlagAction::Set(_) | FlagAction::SetTls(..))
    });
    write_section(&mut text, "\nAccepted but ignored:\n", |does| matches!(does, FlagAction::Ignore(_)));
    write_section(&mut text, "\nRejected, except for the value that changes nothing:\n", |does| {
        matches!(does, FlagAction::Reject(_))
    });
    text
}

const USAGE: &str = "\
Serves etcd's v3 API: etcdctl and kube-apiserver use it as they use etcd. A server that is given other members, or that
listens for peers (--listen-peer-urls), is a cluster member; any other runs standalone, without a Raft log.

Usage:

  kube-store [flags]
  kube-store --config-file FILE
        Reads all settings from a YAML file in etcd's format.
  kube-store snapshot restore FILE [--data-dir DIR] [--skip-hash-check] [--engine ENGINE]
        Restores an etcd or kube-store snapshot into a new data directory.
  kube-store --version
  kube-store --help

Each flag may be given as an environment variable: --data-dir as ETCD_DATA_DIR.
";
