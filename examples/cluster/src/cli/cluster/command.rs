mod envtest;
mod image;

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use kube_node::adapter::cri::CgroupDriver;
use kube_node::identity::{BootstrapToken, KeyHash};
use tokio_util::sync::CancellationToken;

use super::group::CertificateKey;
use super::join::{self, TokenCommand};
use super::service::ServiceCommand;
use super::{Flags, Runtime};
use crate::cli::node_role::ImageFlags;
use crate::cli::{Failure, machine};

/// A whole Kubernetes cluster in one process, which further machines can join.
///
/// As root it runs containers and programs the kernel's packet filter; otherwise it simulates containers and serves Services from user
/// space. Ctrl-C stops it and leaves the containers running; started again with the same --data-dir it adopts them.
#[derive(Parser, Debug)]
#[command(name = "cluster", version, args_conflicts_with_subcommands = true)]
pub struct Command {
    #[command(subcommand)]
    machines: Option<Machines>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Subcommand, Debug)]
enum Machines {
    /// Make this machine a node of a cluster that runs on another one. The first machine tells what to type: `cluster token create
    /// --print-join-command`. Ctrl-C stops the kubelet and leaves the containers running; `cluster join` goes on.
    Join(Box<JoinFlags>),
    /// Take this machine out of the cluster that it has joined: its pods go to others, its Node is deleted, and what was changed on the machine
    /// is taken back.
    Leave(LeaveFlags),
    /// The tokens with which machines join; on a machine of the control plane, while the cluster runs.
    #[command(subcommand)]
    Token(TokenCommand),
    /// The images of the node that runs on this machine.
    Image(image::ImageCommand),
    /// Run the cluster, or this machine's node, from a unit of systemd.
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Check kernel, cgroups, firewall, ports, ranges, clock, disk and certificates for a cluster with these flags, and print each remedy.
    Doctor(Box<Flags>),
    /// Fill a KUBEBUILDER_ASSETS folder with etcd, kube-apiserver and the kubectl on PATH, for controller-runtime's envtest.
    Envtest(envtest::Envtest),
}

/// Flags of `cluster join`. What this machine has been told once it needs not be told again.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct JoinFlags {
    /// The API server, as HOST[:PORT].
    #[arg(value_name = "ADDRESS", requires_all = ["token", "ca_hash"])]
    pub(super) address: Option<String>,
    /// The token, ID.SECRET.
    #[arg(long, value_name = "TOKEN")]
    pub(super) token: Option<BootstrapToken>,
    /// The hash of the cluster's CA, by which this machine knows the right cluster.
    #[arg(long, value_name = "sha256:HASH")]
    pub(super) ca_hash: Option<KeyHash>,
    /// Run etcd, kube-apiserver, kube-controller-manager and kube-scheduler here too, as static pods.
    #[arg(long, requires_all = ["certificate_key", "address"])]
    pub(super) control_plane: bool,
    /// What opens the cluster's keys for that.
    #[arg(long, requires = "control_plane", value_name = "KEY")]
    pub(super) certificate_key: Option<CertificateKey>,
    /// Folder for all state: certificates, images, containers.
    #[arg(long, default_value_os_t = machine::default_data_dir(), value_parser = machine::absolute, value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// This node's name [default: the host name].
    #[arg(long, value_name = "NAME")]
    pub(super) node_name: Option<String>,
    /// This machine's address, as other machines reach it [default: the one packets to the outside carry].
    #[arg(long, value_name = "IP")]
    pub(super) node_ip: Option<IpAddr>,
    /// What runs containers: embedded, cri=SOCKET, or fake [default: embedded as root, otherwise fake].
    #[arg(long, value_name = "RUNTIME")]
    pub(super) runtime: Option<Runtime>,
    /// The cgroup driver of a CRI runtime that can't be asked for it: cgroupfs or systemd [default: cgroupfs].
    #[arg(long, value_name = "DRIVER")]
    pub(super) cgroup_driver: Option<CgroupDriver>,
    /// TCP port of the kubelet (logs, exec), on all addresses [default: 10250].
    #[arg(long, value_name = "PORT")]
    pub(super) kubelet_port: Option<u16>,
    #[command(flatten)]
    pub(super) images: ImageFlags,
    /// Add no rules for the interfaces of pods to Docker's, ufw's or firewalld's; print the commands instead. `=false` takes that back.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(super) no_firewall_rules: Option<bool>,
}

/// Flags of `cluster leave`.
#[derive(Args, Clone, Debug)]
pub(super) struct LeaveFlags {
    /// The folder that this machine has joined with.
    #[arg(long, default_value_os_t = machine::default_data_dir(), value_parser = machine::absolute, value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// How long pods may take to go, in seconds.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    pub(super) timeout: u64,
    /// Leave also if pods stay, or if the cluster does not answer; its Node is then for `kubectl delete node` to remove.
    #[arg(long)]
    pub(super) force: bool,
}

impl Command {
    /// Does what was typed.
    ///
    /// # Errors
    /// Why it did not work, for a person.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        match self.machines {
            None => super::run(self.flags, shutdown).await,
            Some(Machines::Join(flags)) => join::run(*flags, shutdown).await,
            Some(Machines::Leave(flags)) => {
                tokio::select! {
                    left = join::leave(flags) => left,
                    () = shutdown.cancelled() => Err("interrupted: the machine is still a node".into()),
                }
            }
            Some(Machines::Token(command)) => command.run().await,
            Some(Machines::Image(command)) => command.run(shutdown).await,
            Some(Machines::Service(command)) => {
                let interrupted =
                    || Err("interrupted: `systemctl status cluster` tells how far it got".into());
                shutdown.run_until_cancelled(command.run()).await.unwrap_or_else(interrupted)
            }
            Some(Machines::Envtest(command)) => command.run(),
            Some(Machines::Doctor(flags)) => super::doctor::run(*flags).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(typed: &str) -> Result<Command, clap::Error> {
        Command::try_parse_from(typed.split(' '))
    }

    #[test]
    fn a_cluster_needs_no_command() {
        use clap::CommandFactory;
        Command::command().debug_assert();
        let command = read("cluster --no-demo --secure-port 7443").unwrap();
        assert!(command.machines.is_none() && command.flags.no_demo && command.flags.secure_port == 7443);
        assert!(read("cluster --no-demo token list").is_err(), "a flag of the first machine's");
    }

    #[test]
    fn the_address_comes_with_token_and_hash() {
        let hash = format!("sha256:{}", "0".repeat(64));
        let typed = format!("cluster join 192.0.2.1:6443 --token abcdef.0123456789abcdef --ca-hash {hash}");
        let Some(Machines::Join(flags)) = read(&typed).unwrap().machines else { panic!("it is join") };
        assert_eq!(flags.address.as_deref(), Some("192.0.2.1:6443"));
        assert!(read(&format!("{typed} --control-plane")).is_err(), "a token alone gets no keys");
        read("cluster join").expect("it has joined before");
        for wrong in ["cluster join 192.0.2.1", "cluster join --token abc", "cluster join --ca-hash 12"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
