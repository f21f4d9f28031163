//! Expands `~` in the values of path flags.

use std::any::TypeId;
use std::path::PathBuf;

use clap::Arg;
use clap::builder::{PathBufValueParser, TypedValueParser};
use kube_cluster_compose::Failure;
use kube_cluster_machine::RuntimeChoice;
use kube_cluster_programs::home;

/// The path flags for which `-` is standard input.
const STDIN_FLAGS: [&str; 4] = ["config", "kind-config", "from", "add"];

/// Returns whether a flag's values are of type `T`.
pub(crate) fn has_value_type<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Enables `~` expansion for a path flag. Path flags are detected by their value type, so new flags are
/// covered automatically.
pub(crate) fn with_home_expansion(arg: Arg) -> Arg {
    if !has_value_type::<PathBuf>(&arg) || arg.is_positional() {
        return arg;
    }

    let reads_stdin = arg.get_long().is_some_and(|flag| STDIN_FLAGS.contains(&flag));
    arg.value_parser(PathBufValueParser::new().try_map(move |path: PathBuf| {
        if reads_stdin && path.as_os_str() == "-" {
            return Ok(path);
        }
        std::path::absolute(home::expand(&path)?)
    }))
}

/// Parses a runtime, and expands `~` in the path of its socket.
pub(crate) fn parse_runtime(text: &str) -> Result<RuntimeChoice, Failure> {
    Ok(match text.parse()? {
        RuntimeChoice::Cri(socket) => RuntimeChoice::Cri(home::expand(&socket)?),
        other => other,
    })
}
