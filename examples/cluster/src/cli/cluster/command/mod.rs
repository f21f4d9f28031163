//! The subcommands of the `cluster` binary.

mod adopt;
mod backup;
mod certificate;
mod check;
mod completion;
mod config;
mod console;
mod context;
mod csi_driver;
mod doctor;
mod encryption;
mod envtest;
mod explore;
mod image;
mod join;
mod kubeconfig;
mod leave;
mod named;
mod overview;
mod plan;
mod prepare;
mod raise_version;
mod recover;
mod restore;
mod rollout;
mod runtime;
mod status;
mod token;
mod uninstall;
mod upgrade;
mod volume;
mod why;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::{self as machine, CustomBackends, MachineConfig};
use kube_cluster_programs::host;
use kube_cluster_programs::logging::{LogFlags, LogSetup};
use tokio_util::sync::CancellationToken;

use super::Flags;
use super::service::ServiceCommand;

const RETRY_HINT: &str = "run it again to complete it";
const ROLLOUT_HINT: &str = "a rollout that has begun continues; see `cluster rollout`";

/// Run a complete Kubernetes cluster in one process. Other machines can join it as nodes.
///
/// It runs real containers, rootless for an ordinary user, and programs the kernel's packet filter. Ctrl-C stops the
/// process and leaves the containers running; a restart with the same --data-dir adopts them.
#[derive(Parser, Debug)]
#[command(name = "cluster", version, args_conflicts_with_subcommands = true, help_template = overview::help_template())]
pub(super) struct Command {
    #[command(subcommand)]
    subcommand: Option<ClusterSubcommand>,
    /// With --clean, also remove the pods of a --data-dir that has been deleted.
    #[arg(long, requires = "clean", conflicts_with = "certificates_only")]
    force: bool,
    /// With --clean, the longest grace period that a pod gets; 0 kills pods at once [default: 120].
    #[arg(long, requires = "clean", conflicts_with = "certificates_only", value_name = "SECONDS")]
    max_grace_period: Option<u64>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Subcommand, Debug)]
enum ClusterSubcommand {
    #[command(flatten)]
    Named(named::NamedCommand),
    /// Join this machine to a cluster as a node. To get the arguments, run `cluster token create --print-join-command` on a
    /// control plane node. Ctrl-C stops the kubelet and leaves the containers running; `cluster join` resumes.
    Join(Box<join::JoinFlags>),
    /// Remove this machine from the cluster it joined: drain the node, delete its Node, and undo the changes to the host.
    Leave(leave::LeaveFlags),
    /// Make this machine follow a cluster that has replaced its own, such as one that was started empty. The node then
    /// removes the pods that the new cluster does not know, and keeps its volumes.
    Adopt(adopt::AdoptCommand),
    /// Remove the cluster from this machine after confirmation: its service, its pods, its changes to the host, and its data,
    /// except Retain volumes and manual backups.
    Uninstall(uninstall::UninstallCommand),
    /// Create kubeconfigs for other users. Run it on a control plane node while the cluster is running.
    #[command(subcommand)]
    Kubeconfig(kubeconfig::KubeconfigCommand),
    /// Manage bootstrap tokens. Run it on a control plane node while the cluster is running.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Write the CA, the tokens and the config files for an unattended install. Needs no cluster and no network.
    Prepare(prepare::PrepareCommand),
    /// Show this machine's certificates and last backup, the store, and each machine with its build and its faults.
    /// Fails if there is a fault, and prints its cause and remedy.
    Status(status::StatusCommand),
    /// Back up the store, the PKI and the settings to one verified file. Omitted flags default to the
    /// cluster's settings.
    Backup(Box<backup::BackupCommand>),
    /// Replace this machine's data with a backup, and keep the old data beside it. The machine becomes the only control plane node.
    /// With --namespace, bring one namespace back into the running cluster instead.
    Restore(Box<restore::RestoreCommand>),
    /// List volumes, or move local ones to another node. Run it on a control plane node while the cluster is running.
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Make this machine the only control plane node after a permanent loss of etcd quorum (etcd's
    /// --force-new-cluster).
    Recover(recover::RecoverCommand),
    /// Upgrade the emulated Kubernetes version of the running cluster on all control plane nodes. This cannot
    /// be undone.
    RaiseVersion(raise_version::RaiseVersionCommand),
    /// Restart each machine into the binary that you have installed on it, after a check and a backup: control plane
    /// nodes one at a time, then workers. Stops at the first machine that does not return.
    Upgrade(upgrade::UpgradeCommand),
    /// Follow, preview, retry or abort the rollout of changed cluster-wide settings, or follow or abort an upgrade.
    Rollout(rollout::RolloutCommand),
    /// Check the configuration, or show each setting with its source.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Check and rotate certificates.
    #[command(subcommand)]
    Certificate(certificate::CertificateCommand),
    /// Manage the images of the node on this machine.
    Image(image::ImageCommand),
    /// Encrypt Secrets at rest, or rotate the key. Run it on a control plane node while the cluster is running.
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// Run only the embedded container runtime, and serve it over CRI to a kubelet of your choice.
    Runtime(Box<runtime::RuntimeCommand>),
    /// Run the cluster, or this machine's node, as a systemd service.
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Run preflight checks for a cluster with these flags (config file, kernel, cgroups, firewall, ports, CIDRs,
    /// clock, disk, certificates, store), and print how to fix each problem.
    Doctor(Box<doctor::DoctorCommand>),
    /// Install etcd, kube-apiserver and the kubectl on PATH into a KUBEBUILDER_ASSETS directory, for
    /// controller-runtime's envtest.
    Envtest(envtest::EnvtestCommand),
    /// Test an operator in any language: run a scenario many times, each time on a new cluster and with one crash,
    /// failed request or stale cache, and report the runs that differ from a clean run.
    Explore(explore::ExploreCommand),
    /// Serve a live web UI for the cluster in the kubeconfig, and print its URL. Works with any Kubernetes
    /// distribution.
    Console(console::ConsoleCommand),
    /// Explain why an object, or anything in a namespace, is not healthy. Fails if it finds a fault. Changes nothing,
    /// and works with any Kubernetes distribution.
    Why(why::WhyCommand),
    /// Validate manifests without a cluster, by sending them to an API server in this process. CRDs, admission policies,
    /// LimitRanges and quotas among them apply to the rest, and to the pods of workloads.
    Check(check::CheckCommand),
    /// Simulate scheduling: how many more pods fit, what a drain leaves Pending, and which nodes could go. Changes
    /// nothing, and works with any Kubernetes distribution.
    #[command(subcommand)]
    Plan(plan::PlanCommand),
    /// Run a CSI driver, for any kubelet, whose volumes are directories or fixed-size disk images on this machine.
    CsiDriver(csi_driver::CsiDriverCommand),
    /// Print a shell completion script. For bash, add `source <(cluster completion bash)` to ~/.bashrc.
    Completion(completion::CompletionCommand),
}

/// The --data-dir flag, which selects the data directory that a command operates on.
#[derive(Args, Clone, Debug)]
struct DataDirFlag {
    /// The cluster's data directory.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
}

impl Command {
    /// Returns the configuration of the machine that this command starts, or `None` if the command starts no
    /// machine.
    pub(super) fn into_config(self) -> Result<Option<MachineConfig>, Failure> {
        if self.is_one_time() {
            return Ok(None);
        }

        match self.subcommand {
            None => self.flags.try_into().map(Some),
            Some(ClusterSubcommand::Join(flags)) => {
                let (config, _request) = flags.into_config();
                Ok(Some(config))
            }
            Some(_) => Ok(None),
        }
    }

    /// Returns whether a flag turns `cluster` or `cluster join` from a regular start into a one-time action.
    fn is_one_time(&self) -> bool {
        match &self.subcommand {
            None => self.flags.clean || self.flags.certificates_only,
            Some(ClusterSubcommand::Join(flags)) => flags.is_one_time(),
            Some(_) => false,
        }
    }

    /// Runs a command that needs none of the usual setup of the process, and exits. Returns for any other command.
    pub(super) fn exit_if_standalone(&self) {
        if let Some(ClusterSubcommand::Check(command)) = &self.subcommand {
            command.exit();
        }
    }

    /// Returns the builder of the tokio runtime for `main`.
    pub(super) fn runtime(&self) -> tokio::runtime::Builder {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();

        // A machine has a runtime of its own, so this one only waits for signals.
        if matches!(self.subcommand, None | Some(ClusterSubcommand::Join(_))) && !self.flags.clean {
            runtime.worker_threads(1);
        }
        runtime
    }

    /// Returns how to log: a machine follows its flags, and other commands log only warnings.
    pub(super) fn log_setup(&self) -> LogSetup<'static> {
        match &self.subcommand {
            None if self.is_one_time() => LogSetup::command(),
            None => LogSetup::server(self.flags.log),
            Some(ClusterSubcommand::Join(flags)) => flags.log_setup(),
            Some(ClusterSubcommand::Runtime(_) | ClusterSubcommand::CsiDriver(_)) => {
                LogSetup::server(LogFlags::default())
            }
            Some(_) => LogSetup::command(),
        }
    }

    pub(super) async fn run(
        self,
        backends: CustomBackends,
        shutdown: CancellationToken,
    ) -> Result<(), Failure> {
        if let Some(subcommand) = self.subcommand {
            return subcommand.run(backends, shutdown).await;
        }

        let Flags { certificates_only, clean, .. } = self.flags;
        let mut config = MachineConfig::try_from(self.flags)?;
        config.backends = backends;

        if certificates_only {
            return Ok(machine::write_certificates(config)?);
        }
        if !clean {
            return Ok(machine::run(config, shutdown).await?);
        }

        if let Some(seconds) = self.max_grace_period {
            config.max_grace_period = Duration::from_secs(seconds);
        }
        let reporter = Reporter::printing();
        if self.force {
            interruptible(&shutdown, RETRY_HINT, perform::force_clean(config, &reporter)).await
        } else {
            interruptible(&shutdown, RETRY_HINT, perform::clean(config, &reporter)).await
        }
    }
}

impl ClusterSubcommand {
    async fn run(self, backends: CustomBackends, shutdown: CancellationToken) -> Result<(), Failure> {
        match self {
            Self::Named(command) => command.run(backends, shutdown).await,
            Self::Join(flags) => flags.run(backends, shutdown).await,
            Self::Leave(flags) => interruptible(&shutdown, RETRY_HINT, flags.run(backends)).await,
            Self::Uninstall(command) => interruptible(&shutdown, RETRY_HINT, command.run(backends)).await,
            Self::Kubeconfig(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Upgrade(command) => interruptible(&shutdown, ROLLOUT_HINT, command.run()).await,
            Self::Rollout(command) => interruptible(&shutdown, ROLLOUT_HINT, command.run(backends)).await,
            Self::Adopt(command) => command.run(),
            Self::Completion(command) => command.run(),
            Self::Prepare(command) => command.run(),
            Self::Token(command) => command.run().await,
            Self::Status(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Backup(command) => interruptible(&shutdown, RETRY_HINT, command.run(backends)).await,
            Self::Restore(command) => interruptible(&shutdown, RETRY_HINT, command.run(backends)).await,
            Self::Recover(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::RaiseVersion(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Config(command) => interruptible(&shutdown, RETRY_HINT, command.run(backends)).await,
            Self::Certificate(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Image(command) => command.run(shutdown).await,
            Self::Encryption(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Runtime(command) => command.run(shutdown).await,
            Self::Service(command) => {
                interruptible(&shutdown, "see `systemctl status cluster` for its state", command.run()).await
            }
            Self::Doctor(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Volume(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Envtest(command) => command.run(),
            Self::Explore(command) => command.run(shutdown).await,
            Self::Console(command) => command.run(shutdown).await,
            Self::Why(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Check(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::Plan(command) => interruptible(&shutdown, RETRY_HINT, command.run()).await,
            Self::CsiDriver(driver) => driver.run(shutdown).await,
        }
    }
}

/// Runs a command until it ends or the user interrupts it. `hint` tells the user what to do after an interruption.
async fn interruptible<T>(
    shutdown: &CancellationToken,
    hint: &str,
    command: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    match shutdown.run_until_cancelled(command).await {
        Some(result) => result,
        None => Err(format!("interrupted: {hint}").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_command(line: &str) -> Result<Command, clap::Error> {
        Command::try_parse_from(line.split(' '))
    }

    #[test]
    fn cluster_flags_parse_without_subcommand() {
        use clap::CommandFactory;
        Command::command().debug_assert();
        let command = parse_command("cluster --no-demo --secure-port 7443").unwrap();
        assert!(
            command.subcommand.is_none()
                && command.flags.no_demo
                && command.flags.secure_port.given() == Some(7443)
        );
        assert!(parse_command("cluster --no-demo token list").is_err(), "a flag of the first machine's");
    }

    #[test]
    fn join_address_requires_token_and_ca_hash() {
        let hash = format!("sha256:{}", "0".repeat(64));
        let line = format!("cluster join 192.0.2.1:6443 --token abcdef.0123456789abcdef --ca-hash {hash}");
        let Some(ClusterSubcommand::Join(flags)) = parse_command(&line).unwrap().subcommand else {
            panic!("it is join")
        };
        assert_eq!(flags.into_config().1.address.as_deref(), Some("192.0.2.1:6443"));
        assert!(parse_command(&format!("{line} --control-plane")).is_err(), "a token alone gets no keys");
        parse_command("cluster join").expect("it has joined before");
        for invalid in ["cluster join 192.0.2.1", "cluster join --token abc", "cluster join --ca-hash 12"] {
            assert!(parse_command(invalid).is_err(), "{invalid}");
        }
    }
}
