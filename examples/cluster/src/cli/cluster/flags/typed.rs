//! Which flags were typed, where that means more than their default value does.

use std::collections::BTreeSet;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

const RANGES: [&str; 3] = ["service-cidr", "cluster-cidr", "load-balancer-cidr"];
/// The flags of [`ClusterSettings`](kube_cluster_machine::ClusterSettings).
pub(crate) const CLUSTER_WIDE: [&str; 12] = [
    "disable",
    "ingress-class",
    "ingress-http-port",
    "ingress-https-port",
    "gateway-api",
    "virtual-ip",
    "load-balancer-range",
    "pod-network",
    "eviction-hard",
    "image-gc-high-threshold",
    "shutdown-grace-period",
    "system-reserved",
];

/// Which of the flags for ranges and cluster-wide settings were typed; the others only have their defaults.
#[derive(Clone, Copy, Debug, Default)]
pub struct TypedRanges([bool; RANGES.len() + CLUSTER_WIDE.len()]);

fn names() -> impl Iterator<Item = &'static str> {
    RANGES.into_iter().chain(CLUSTER_WIDE)
}

impl TypedRanges {
    pub(crate) fn names(self) -> BTreeSet<String> {
        names().zip(self.0).filter(|(_, is_typed)| *is_typed).map(|(name, _)| name.to_owned()).collect()
    }
}

impl FromArgMatches for TypedRanges {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut typed = Self::default();
        for (id, is_typed) in names().map(|name| name.replace('-', "_")).zip(&mut typed.0) {
            *is_typed = matches.try_contains_id(&id).is_ok_and(|has| has)
                && matches.value_source(&id) == Some(ValueSource::CommandLine);
        }
        Ok(typed)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for TypedRanges {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
