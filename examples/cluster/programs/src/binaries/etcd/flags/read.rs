//! Builds the settings from the command line, the environment and an optional config file, following etcd's
//! rules: a config file overrides both other sources, and setting both a flag and its environment variable is
//! an error.

use super::definition::{FlagAction, FlagDefinition, FlagOrigin, RawFlag, TlsSide};
use super::error::{FlagError, ValueError};
use super::file::ConfigFile;
use super::settings::EtcdSettings;
use super::value::{FlagValueKind, parse_bool};
use super::{EtcdCliAction, table};

/// The prefix of etcd's environment variables.
const ENV_PREFIX: &str = "ETCD_";
const CONFIG_FILE_VARIABLE: &str = "ETCD_CONFIG_FILE";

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
    flags: Vec<RawFlag>,
    config_file: Option<String>,
    /// The action of `--help` or `--version`, which replaces running the server.
    action: Option<EtcdCliAction>,
}

/// Parses the arguments, the environment and the config file. `env` is the whole environment.
pub(crate) fn read(
    defaults: EtcdSettings,
    args: impl Iterator<Item = String>,
    env: impl Iterator<Item = (String, String)>,
) -> Result<EtcdCliAction, FlagError> {
    let line = parse_command_line(args)?;
    if let Some(action) = line.action {
        return Ok(action);
    }

    let mut env: Vec<_> = env.filter(|(name, _)| name.starts_with(ENV_PREFIX)).collect();
    env.sort();
    let config_file_from_env =
        env.iter().find(|(name, _)| name == CONFIG_FILE_VARIABLE).map(|(_, path)| path.clone());

    let mut parsed = ParsedSettings { settings: defaults, notes: Vec::new() };
    let flags = match line.config_file.or(config_file_from_env) {
        Some(path) if !path.is_empty() => flags_from_file(path, &mut parsed.notes)?,
        _ => {
            let mut flags = line.flags;
            let from_env = flags_from_env(&flags, env, &mut parsed.notes)?;
            flags.extend(from_env);
            flags
        }
    };

    for flag in flags {
        if let Err(cause) = parsed.apply(flag.definition, &flag.value) {
            return Err(invalid_value(flag, cause));
        }
    }
    parsed.settings.validate()?;
    Ok(EtcdCliAction::Serve(Box::new(parsed)))
}

/// Parses the command line as Go's `flag` package does: one or two dashes, `--name=value` or `--name value`,
/// and boolean flags without a value.
fn parse_command_line(mut args: impl Iterator<Item = String>) -> Result<CommandLine, FlagError> {
    let mut line = CommandLine::default();
    while let Some(arg) = args.next() {
        let flag = match arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) {
            Some(flag) if !flag.is_empty() => flag,
            _ => return Err(FlagError::PositionalArgument(arg)),
        };
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (flag, None),
        };

        match name {
            "h" | "help" => line.action = Some(EtcdCliAction::Help),
            "version" => line.action = Some(EtcdCliAction::Version),
            "config-file" => line.config_file = Some(require_value(name, value, &mut args)?),
            _ => line.flags.push(parse_flag(name, value, &mut args)?),
        }

        // The arguments after `--help` or `--version` need not be valid.
        if line.action.is_some() {
            break;
        }
    }
    Ok(line)
}

fn parse_flag(
    name: &str,
    value: Option<String>,
    args: &mut impl Iterator<Item = String>,
) -> Result<RawFlag, FlagError> {
    let definition = table::find(name).ok_or_else(|| FlagError::UnknownFlag(name.to_owned()))?;
    let value = match (definition.kind, value) {
        (FlagValueKind::Bool, None) => "true".into(),
        (_, value) => require_value(name, value, args)?,
    };
    Ok(RawFlag { definition, origin: FlagOrigin::CommandLine(name.to_owned()), value })
}

/// Returns the value after `=`, or else consumes the next argument.
fn require_value(
    name: &str,
    value: Option<String>,
    args: &mut impl Iterator<Item = String>,
) -> Result<String, FlagError> {
    match value {
        Some(value) => Ok(value),
        None => args.next().ok_or_else(|| FlagError::MissingArgument(name.to_owned())),
    }
}

/// Returns the flags in the config file. Reports unrecognized keys in `notes`.
fn flags_from_file(path: String, notes: &mut Vec<String>) -> Result<Vec<RawFlag>, FlagError> {
    notes.push(format!(
        "using the configuration file {path}: other flags and environment variables are ignored"
    ));

    let file = ConfigFile::read(path)?;
    for key in file.unknown_keys {
        notes.push(format!("unrecognized key {key}"));
    }
    Ok(file.flags)
}

/// Returns the environment variables that correspond to flags. Reports unrecognized `ETCD_` variables in
/// `notes`, and rejects a variable whose flag is also set.
fn flags_from_env(
    from_args: &[RawFlag],
    env: Vec<(String, String)>,
    notes: &mut Vec<String>,
) -> Result<Vec<RawFlag>, FlagError> {
    let mut flags = Vec::new();
    for (name, value) in env {
        let flag_name = name.trim_prefix(ENV_PREFIX).to_lowercase().replace('_', "-");
        let Some(definition) = table::find(&flag_name) else {
            if name != CONFIG_FILE_VARIABLE {
                notes.push(format!("unrecognized environment variable {name}={value}"));
            }
            continue;
        };

        // An empty variable counts as unset, as in etcd.
        if value.is_empty() {
            continue;
        }
        if from_args.iter().any(|given| given.definition.name == definition.name) {
            return Err(FlagError::ShadowedVariable(name));
        }
        flags.push(RawFlag { definition, origin: FlagOrigin::Environment(name), value });
    }
    Ok(flags)
}

fn invalid_value(flag: RawFlag, cause: ValueError) -> FlagError {
    let RawFlag { definition, origin, value } = flag;
    let is_invalid_boolean = definition.kind == FlagValueKind::Bool && matches!(cause, ValueError::Parse);
    match origin {
        // Go's `flag` package has a separate message for booleans.
        FlagOrigin::CommandLine(name) if is_invalid_boolean => FlagError::InvalidBoolean { name, value },
        origin => FlagError::InvalidValue { origin, value, cause },
    }
}

impl ParsedSettings {
    /// Applies a flag's value to the settings.
    fn apply(&mut self, flag: FlagDefinition, value: &str) -> Result<(), ValueError> {
        // The type is checked first, so that a malformed value is an error for an ignored flag too.
        flag.kind.check(value)?;

        match flag.action {
            FlagAction::Set(set) => set(&mut self.settings, value),
            FlagAction::SetTls(TlsSide::Clients, set) => set(&mut self.settings.client_tls, value),
            FlagAction::SetTls(TlsSide::Peers, set) => set(&mut self.settings.peer_tls, value),
            FlagAction::Ignore(default) => {
                if !is_same_value(value, default) {
                    self.notes.push(format!("--{} has no effect: {}", flag.name, flag.help));
                }
                Ok(())
            }
            FlagAction::Reject(allowed) if is_same_value(value, allowed) => Ok(()),
            FlagAction::Reject(_) => Err(ValueError::Unsupported { help: flag.help }),
        }
    }
}

/// Whether `value` equals the value in the flag table, in any of Go's spellings of a boolean.
fn is_same_value(value: &str, expected: &str) -> bool {
    value == expected || parse_bool(value).is_ok_and(|is_on| expected.parse::<bool>() == Ok(is_on))
}

/// Returns the help text, which describes every flag.
pub(crate) fn usage() -> String {
    let mut supported = String::new();
    let mut ignored = String::new();
    let mut rejected = String::new();
    for flag in table::all() {
        let section = match flag.action {
            FlagAction::Set(_) | FlagAction::SetTls(..) => &mut supported,
            FlagAction::Ignore(_) => &mut ignored,
            FlagAction::Reject(_) => &mut rejected,
        };
        section.push_str(&format!("  --{}{}\n        {}\n", flag.name, flag.kind.placeholder(), flag.help));
    }

    format!(
        "{USAGE}\n\
         Flags:\n{supported}\n\
         Accepted but ignored:\n{ignored}\n\
         Rejected, except for the value that changes nothing:\n{rejected}"
    )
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
