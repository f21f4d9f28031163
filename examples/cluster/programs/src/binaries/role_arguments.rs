//! Defines which flags of each component an operator may set.

use std::net::{AddrParseError, SocketAddr};
use std::path::Path;

use clap::error::ErrorKind;
use clap::{Command, FromArgMatches};
use ipnet::IpNet;
use kube_cluster_compose::Failure;

use crate::binaries::scheduler;
use crate::binaries::{kube_apiserver, kube_controller_manager, kubelet};
use crate::failure::{self, ResultExt};
pub use crate::flags::component_gates::check_feature_gate;
use crate::flags::stock_flags::{IgnoredFlag, cause, nearest};
use crate::flags::{serving_flags, stock_flags};
use crate::network::health::zpages;
use crate::system::home;

// Upstream's default ports of kube-proxy, for a bind address that names only an IP.
const PROXY_HEALTHZ_PORT: u16 = 10256;
const PROXY_METRICS_PORT: u16 = 10249;

/// The flags of one component that `cluster` accepts through `--COMPONENT-arg`.
#[derive(Debug)]
pub struct ComponentFlagSet {
    /// The name of the component's binary.
    pub name: &'static str,
    /// Builds the component's parser, which also accepts the given ignored flags.
    command: fn(&[IgnoredFlag]) -> Command,
    ignored: fn() -> Vec<IgnoredFlag>,
    /// Whether the operator may set this flag of the component.
    is_settable: fn(&str) -> bool,
}

/// The kube-proxy flags that an operator may set.
#[derive(clap::Parser, Debug)]
pub struct ProxyOptions {
    #[arg(long, value_delimiter = ',')]
    pub nodeport_addresses: Vec<IpNet>,
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub masquerade_all: Option<bool>,
    #[arg(long, value_parser = clap::value_parser!(u8).range(..32))]
    pub iptables_masquerade_bit: Option<u8>,
    #[arg(long, default_value = "127.0.0.1:10256", value_parser = |text: &str| socket_address(text, PROXY_HEALTHZ_PORT))]
    pub healthz_bind_address: SocketAddr,
    #[arg(long, default_value = "127.0.0.1:10249", value_parser = |text: &str| socket_address(text, PROXY_METRICS_PORT))]
    pub metrics_bind_address: SocketAddr,
    #[arg(long, value_delimiter = ',')]
    feature_gates: Vec<String>,
}

impl ProxyOptions {
    /// Checks the feature gates, and returns whether they turn `externalIPs` off.
    pub fn ignores_external_ips(&self) -> Result<bool, Failure> {
        crate::flags::component_gates::proxy_ignores_external_ips(&self.feature_gates)
    }
}

pub const API_SERVER: ComponentFlagSet = ComponentFlagSet {
    name: "kube-apiserver",
    command: stock_flags::command::<kube_apiserver::ApiServerOptions>,
    ignored: || kube_apiserver::IGNORED.to_vec(),
    is_settable: |flag| flag != "builtin-metrics",
};
pub const CONTROLLER_MANAGER: ComponentFlagSet = ComponentFlagSet {
    name: "kube-controller-manager",
    command: stock_flags::command::<kube_controller_manager::ControllerManagerOptions>,
    ignored: || {
        let mut ignored = kube_controller_manager::ignored_flags();
        ignored.push(("authorization-always-allow-paths", "it applies only to a separate process"));
        ignored
    },
    is_settable: |flag| flag != "cluster-cidr",
};
pub const SCHEDULER: ComponentFlagSet = ComponentFlagSet {
    name: "kube-scheduler",
    command: stock_flags::command::<scheduler::SchedulerFlags>,
    ignored: || serving_flags::IGNORED.to_vec(),
    is_settable: |flag| {
        ["bind-address", "config", "feature-gates", "pod-max-in-unschedulable-pods-duration", "profiling"]
            .contains(&flag)
    },
};
pub const KUBELET: ComponentFlagSet = ComponentFlagSet {
    name: "kubelet",
    command: stock_flags::command::<kubelet::KubeletOptions>,
    ignored: || kubelet::IGNORED.to_vec(),
    is_settable: |_| true,
};
pub const PROXY: ComponentFlagSet = ComponentFlagSet {
    name: "kube-proxy",
    command: stock_flags::command::<ProxyOptions>,
    ignored: Vec::new,
    is_settable: |_| true,
};

/// Parses `IP` or `IP:PORT`.
pub fn socket_address(text: &str, default_port: u16) -> Result<SocketAddr, AddrParseError> {
    match text.parse() {
        Ok(ip) => Ok(SocketAddr::new(ip, default_port)),
        Err(_) => text.parse(),
    }
}

/// Returns the `NAME` in `--NAME=VALUE`.
pub fn name(argument: &str) -> &str {
    argument.trim_start_matches('-').split('=').next().unwrap_or_default()
}

/// Whether one of `arguments` overrides the argument `default`.
pub fn overrides(arguments: &[String], default: &str) -> bool {
    arguments.iter().any(|argument| canonical_name(argument) == canonical_name(default))
}

/// Returns the name of an argument's flag. Flags that exclude each other have the same name.
fn canonical_name(argument: &str) -> &str {
    match name(argument) {
        "authorization-config" => "authorization-mode",
        other => other,
    }
}

/// A reason for which an operator's argument is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ArgumentError {
    /// The component has no such flag. `suggestion` is empty or names the closest one.
    #[error("{component} takes no flag {flag:?} here{suggestion}")]
    UnknownFlag { component: &'static str, flag: String, suggestion: String },
    /// The flag exists, but is not the operator's to set.
    #[error("`cluster` sets {flag} itself")]
    ReservedFlag { flag: String },
    /// The value is a path that cannot be made absolute.
    #[error("{0}")]
    InvalidPath(std::io::Error),
    /// The component's parser rejects the value.
    #[error("{}", cause(.0))]
    InvalidValue(clap::Error),
}

impl ComponentFlagSet {
    /// Validates `NAME=VALUE` and returns it as a command-line argument. File paths are made absolute, so
    /// that they stay valid in static pods and after restarts.
    pub fn argument(&self, text: &str) -> Result<String, ArgumentError> {
        if text.is_empty() {
            return Ok(String::new());
        }

        let command = (self.command)(&(self.ignored)());
        let flag = name(text);
        if !command.get_arguments().any(|arg| arg.get_long() == Some(flag)) {
            let suggestion = nearest(&command, flag);
            return Err(ArgumentError::UnknownFlag {
                component: self.name,
                flag: flag.to_owned(),
                suggestion,
            });
        }
        if !(self.is_settable)(flag) {
            return Err(ArgumentError::ReservedFlag { flag: flag.to_owned() });
        }

        let argument = match self.file(text) {
            Some(file) => {
                let file =
                    home::expand(file).and_then(std::path::absolute).map_err(ArgumentError::InvalidPath)?;
                format!("--{flag}={}", file.display())
            }
            None => format!("--{}", text.trim_start_matches('-')),
        };

        // The argument is checked alone, so the flags that it requires may still follow.
        if let Err(error) = command.try_get_matches_from([self.name, &argument])
            && error.kind() != ErrorKind::MissingRequiredArgument
        {
            return Err(ArgumentError::InvalidValue(error));
        }
        Ok(argument)
    }

    /// Returns the path in an argument whose value is a file.
    pub fn file<'a>(&self, argument: &'a str) -> Option<&'a Path> {
        let (_, value) = argument.split_once('=')?;
        // `-` is a standard stream, and `@name` an abstract socket.
        if matches!(value, "" | "-") || value.starts_with('@') {
            return None;
        }

        let command = (self.command)(&[]);
        let arg = command.get_arguments().find(|arg| arg.get_long() == Some(name(argument)))?;
        let value_name = arg.get_value_names()?.first()?;
        if value_name == "FILE" { Some(Path::new(value)) } else { None }
    }

    /// Parses the arguments and warns about those that have no effect.
    pub fn read<F: FromArgMatches>(&self, arguments: &[String]) -> Result<F, Failure> {
        let ignored = (self.ignored)();
        let command = (self.command)(&ignored);
        let given = arguments.iter().map(String::as_str).filter(|argument| !argument.is_empty());
        let matches = command
            .clone()
            .try_get_matches_from(std::iter::once(self.name).chain(given))
            .map_err(|error| format!("--{}-arg: {}", self.name, cause(&error)))
            .with_kind(failure::ErrorKind::InvalidConfig)?;

        zpages::record(self.name, &command, &matches);
        stock_flags::warn_ignored(&ignored, &matches);
        Ok(F::from_arg_matches(&matches)?)
    }
}
