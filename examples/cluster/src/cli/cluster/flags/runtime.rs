//! The values of `--runtime` that startup resolves: `auto` and `rootless`.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use kube_cluster_compose::Failure;
use kube_cluster_machine::{Runtime, RuntimeSelection};

use super::paths::parse_runtime;

/// Records whether `--runtime` is `auto` or `rootless`.
#[derive(Clone, Copy, Debug, Default)]
pub struct RuntimeMode(pub(super) RuntimeSelection);

fn selection(text: &str) -> RuntimeSelection {
    match text {
        "auto" => RuntimeSelection::Auto,
        "rootless" => RuntimeSelection::Rootless,
        _ => RuntimeSelection::Configured,
    }
}

/// Parses `--runtime`. Both `auto` and `rootless` ask for the embedded runtime.
pub(crate) fn parse(text: &str) -> Result<Runtime, Failure> {
    match selection(text) {
        RuntimeSelection::Configured if text.starts_with("cri=") => parse_runtime(text),
        RuntimeSelection::Configured => {
            text.parse().map_err(|_| "expected auto, rootless, embedded, cri=SOCKET or fake".into())
        }
        _ => Ok(Runtime::Embedded),
    }
}

impl FromArgMatches for RuntimeMode {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let text =
            matches.try_get_raw("runtime").ok().flatten().and_then(|mut values| values.next()?.to_str());
        Ok(Self(selection(text.unwrap_or_default())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for RuntimeMode {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use kube_cluster_machine::MachineConfig;

    use super::*;
    use crate::cli::cluster::Flags;

    #[test]
    fn runtime_flag_selects_auto_and_rootless() {
        for (line, runtime, selection) in [
            ("cluster", None, RuntimeSelection::Configured),
            ("cluster --runtime auto", None, RuntimeSelection::Auto),
            ("cluster --runtime=rootless", None, RuntimeSelection::Rootless),
            ("cluster --runtime embedded", Some(Runtime::Embedded), RuntimeSelection::Configured),
        ] {
            let node = MachineConfig::try_from(Flags::parse_from(line.split(' '))).unwrap().node;
            assert_eq!((node.runtime, node.runtime_selection), (runtime, selection), "{line}");
        }
    }
}
