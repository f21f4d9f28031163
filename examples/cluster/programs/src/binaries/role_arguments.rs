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

#[derive(Debug)]
pub struct ComponentFlagSet {
    pub name: &'static str,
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
    #[arg(long, default_value = "127.0.0.1:10256", value_parser = |text: &str| socket_address(text, 10256))]
    pub healthz_bind_address: SocketAddr,
    #[arg(long, default_value = "127.0.0.1:10249", value_parser = |text: &str| socket_address(text, 10249))]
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
    text.parse().map(|ip| SocketAddr::new(ip, default_port)).or_else(|_| text.parse())
}

/// Returns the `NAME` in `--NAME=VALUE`.
pub fn name(argument: &str) -> &str {
    argument.trim_start_matches('-').split('=').next().unwrap_or_default()
}

/// Whether one of `arguments` overrides the argument `default`.
pub fn overrides(arguments: &[String], default: &str) -> bool {
    let canonical_name = |argument| match name(argument) {
        "authorization-config" => "authorization-mode",
        other => other,
    };
    arguments.iter().any(|argument| canonical_name(argument) == canonical_name(default))
}

impl ComponentFlagSet {
    /// Validates `NAME=VALUE` and returns it as a command-line argument. File paths are made absolute, so
    /// that they stay valid in static pods and after restarts.
    pub fn argument(&self, text: &str) -> Result<String, String> {
        let command = (self.command)(&(self.ignored)());
        let flag = name(text);
        if text.is_empty() {
            return Ok(String::new());
        }
        if !command.get_arguments().any(|arg| arg.get_long() == Some(flag)) {
            return Err(format!("{} takes no flag {flag:?} here{}", self.name, nearest(&command, flag)));
        }
        if !(self.is_settable)(flag) {
            return Err(format!("`cluster` sets {flag} itself"));
        }
        let argument = match self.file(text) {
            Some(file) => format!(
                "--{flag}={}",
                home::expand(file)
                    .and_then(std::path::absolute)
                    .map_err(|error| error.to_string())?
                    .display()
            ),
            None => format!("--{}", text.trim_start_matches('-')),
        };
        match command.try_get_matches_from([self.name, &argument]) {
            Err(error) if error.kind() != ErrorKind::MissingRequiredArgument => Err(cause(&error)),
            _ => Ok(argument),
        }
    }

    /// Returns the path in an argument whose value is a file.
    pub fn file<'a>(&self, argument: &'a str) -> Option<&'a Path> {
        let command = (self.command)(&[]);
        let (_, value) = argument.split_once('=')?;
        let arg = command.get_arguments().find(|arg| arg.get_long() == Some(name(argument)))?;
        // `-` is a standard stream, and `@name` an abstract socket.
        let is_path = !matches!(value, "" | "-") && !value.starts_with('@');
        (arg.get_value_names()?.first()? == "FILE" && is_path).then(|| Path::new(value))
    }

    /// Parses the arguments and warns about those that have no effect.
    pub fn read<F: FromArgMatches>(&self, arguments: &[String]) -> Result<F, Failure> {
        let ignored = (self.ignored)();
        let given = arguments.iter().map(String::as_str).filter(|argument| !argument.is_empty());
        let command = (self.command)(&ignored);
        let matches = command.clone().try_get_matches_from([self.name].into_iter().chain(given));
        let matches = matches
            .map_err(|error| format!("--{}-arg: {}", self.name, cause(&error)))
            .with_kind(failure::ErrorKind::InvalidConfig)?;
        zpages::record(self.name, &command, &matches);
        stock_flags::warn_ignored(&ignored, &matches);
        Ok(F::from_arg_matches(&matches)?)
    }
}
