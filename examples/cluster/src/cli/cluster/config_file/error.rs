//! The errors of a config file, and of a command line that is merged with one.

use std::io;
use std::path::PathBuf;

use clap::error::ErrorKind;
use kube_cluster_programs::stock_flags;

use super::document::YamlSyntaxError;
use super::misnamed::MisnamedFile;

/// The reason why a command line and its config file give no flags. It displays without clap's usage text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// clap rejects the merged arguments. Its error is no source, since an error chain would print the usage text.
    #[error("{}", without_usage(.0))]
    Arguments(clap::Error),
}

/// The reason why a config file cannot be used. The message names the file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("{}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}:{}: {source}", path.display(), source.line)]
    Syntax { path: PathBuf, source: YamlSyntaxError },
    /// The only config file of a new machine has the wrong name.
    #[error("{0}")]
    Misnamed(MisnamedFile),
    /// The entry at `location`, which is `FILE:LINE`, is invalid.
    #[error("{location}: {source}")]
    Entry { location: String, source: EntryError },
    /// The errors of all invalid entries, so that they can be corrected at once.
    #[error("{}", one_per_line(.0))]
    Entries(Vec<ConfigError>),
}

/// The reason why an entry of the config file is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EntryError {
    /// No flag has this name. `suggestion` is empty, or a suffix that names the closest one.
    #[error("unknown key {key:?}{suggestion}")]
    UnknownKey { key: String, suggestion: String },
    #[error("{key} is a k3s key: {advice}")]
    K3sKey { key: String, advice: String },
    #[error("{key} is only for the command line")]
    CommandLineOnly { key: String },
    /// The file of a new machine is meant for `cluster join`, but the command is `cluster`.
    #[error("{key} is a flag of `cluster join`{}", as_suffix(*k3s_advice))]
    JoinOnly { key: String, k3s_advice: Option<&'static str> },
    #[error("{key}: expected true or false")]
    NotBoolean { key: String },
    /// The flag's parser rejects the value. Only its `message` is kept, in which secrets are redacted.
    #[error("{message}{}", as_suffix(*k3s_advice))]
    InvalidValue { message: String, k3s_advice: Option<&'static str> },
}

impl From<ResolveError> for clap::Error {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::Config(error) => Self::raw(ErrorKind::InvalidValue, format!("{error}\n")),
            ResolveError::Arguments(error) => error,
        }
    }
}

/// Returns the whole text of a clap error, for a caller that prints its own `error: ` before it.
pub(crate) fn clap_message(error: &clap::Error) -> String {
    error.to_string().trim_start_matches("error: ").trim_end().to_owned()
}

fn without_usage(error: &clap::Error) -> String {
    // The usage text is part of the context. An error without one keeps its lines.
    let has_context = error.context().next().is_some();
    if has_context { stock_flags::cause(error) } else { clap_message(error) }
}

fn one_per_line(errors: &[ConfigError]) -> String {
    let lines: Vec<String> = errors.iter().map(ConfigError::to_string).collect();
    // The indent aligns the lines after `error: `.
    lines.join("\n       ")
}

fn as_suffix(advice: Option<&str>) -> String {
    advice.map_or_default(|advice| format!("; {advice}"))
}
