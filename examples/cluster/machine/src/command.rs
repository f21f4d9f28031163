mod backup;
mod certificate;
mod console;
mod csi_driver;
mod envtest;
mod image;
mod recover;
mod restore;
mod rotate_ca;
mod runtime;
mod status;

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::{CniFlags, ImageFlags};
use kube_node::adapter::cri::CgroupDriver;
use kube_node::identity::{BootstrapToken, KeyHash};
use tokio_util::sync::CancellationToken;

use super::ha::CertificateKey;
use super::join::TokenCommand;
use super::maintenance::state::State;
use super::service::ServiceCommand;
use super::{Flags, MaintenanceFlags, Runtime, SecondFamily, families, join};

/// A whole Kubernetes cluster in one process, which further machines can join.
///
/// As root it runs containers and programs the kernel's packet filter; otherwise it simulates containers and serves Services from user
/// space. Ctrl-C stops it and leaves the containers running; started again with the same --data-dir it adopts them.
#[derive(Parser, Debug)]
#[command(name = "cluster", version, args_conflicts_with_subcommands = true)]
pub struct Command {
    #[command(subcommand)]
    machines: Option<Subcommands>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Subcommand, Debug)]
enum Subcommands {
    /// Join this machine to a cluster as a node. To get the arguments, run `cluster token create --print-join-command` on the
    /// first machine. Ctrl-C stops the kubelet and leaves the containers running; `cluster join` resumes.
    Join(Box<JoinFlags>),
    /// Remove this machine from the cluster it joined: drain the node, delete its Node, and undo the changes to the host.
    Leave(LeaveFlags),
    /// Manage bootstrap tokens. Run it on a control plane node while the cluster is running.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Show this machine's certificates and last backup, the etcd members, and the nodes with their versions. Fails if one is unwell.
    Status(DataDir),
    /// Write the store, the PKI and the settings to one verified file. Flags that are not given are those of the cluster.
    Backup(Box<backup::BackupCommand>),
    /// Replace this machine's data with a backup, and keep the old data beside it. The machine becomes the only control plane node.
    Restore(Box<restore::RestoreCommand>),
    /// Make this machine the only control plane node, after most of them are lost for good (etcd's --force-new-cluster).
    Recover(recover::RecoverCommand),
    /// Check and rotate certificates.
    #[command(subcommand)]
    Certificate(certificate::CertificateCommand),
    /// Manage the images of the node on this machine.
    Image(image::ImageCommand),
    /// Encrypt Secrets at rest, or rotate the key. Run it on a control plane node while the cluster is running.
    #[command(subcommand)]
    Encryption(super::encryption::EncryptionCommand),
    /// Run only the embedded container runtime, and serve it over CRI to a kubelet of your choice.
    Runtime(Box<runtime::RuntimeCommand>),
    /// Run the cluster, or this machine's node, as a systemd service.
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Check kernel, cgroups, firewall, ports, ranges, clock, disk and certificates for a cluster with these flags, and print each remedy.
    Doctor(Box<Flags>),
    /// Fill a KUBEBUILDER_ASSETS folder with etcd, kube-apiserver and the kubectl on PATH, for controller-runtime's envtest.
    Envtest(envtest::Envtest),
    /// Print a link to a live web view of the cluster that the kubeconfig names, whichever Kubernetes it runs.
    Console(console::ConsoleCommand),
    /// Serve directories and sized images on this machine as a CSI driver, for any kubelet.
    CsiDriver(csi_driver::CsiDriver),
}

/// Flags of `cluster join`. What this machine has been told once it needs not be told again.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct JoinFlags {
    /// The API server, as HOST[:PORT].
    #[arg(value_name = "ADDRESS", requires_all = ["token", "ca_hash"])]
    pub(super) address: Option<String>,
    /// The bootstrap token, ID.SECRET.
    #[arg(long, value_name = "TOKEN")]
    pub(super) token: Option<BootstrapToken>,
    /// The hash of the cluster's CA, used to verify the cluster's identity.
    #[arg(long, value_name = "sha256:HASH")]
    pub(super) ca_hash: Option<KeyHash>,
    /// Run etcd, kube-apiserver, kube-controller-manager and kube-scheduler here too, as static pods.
    #[arg(long, requires_all = ["certificate_key", "address"])]
    pub(super) control_plane: bool,
    /// The key that decrypts the cluster's keys, for --control-plane.
    #[arg(long, requires = "control_plane", value_name = "KEY")]
    pub(super) certificate_key: Option<CertificateKey>,
    /// Directory for all state: certificates, images, containers.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// This node's name [default: the host name].
    #[arg(long, value_name = "NAME")]
    pub(super) node_name: Option<String>,
    #[command(flatten)]
    pub(super) second_family: SecondFamily,
    /// The node's IP address, reachable from other machines, or for dual stack two [default: the source address of the default route].
    #[arg(long, value_parser = families::first::<IpAddr>, value_name = "IP[,IP]")]
    pub(super) node_ip: Option<IpAddr>,
    #[command(flatten)]
    pub(super) network: CniFlags,
    #[command(flatten)]
    pub(super) options: super::RoleOptions,
    /// The container runtime: embedded, cri=SOCKET, or fake [default: embedded as root, otherwise fake].
    #[arg(long, value_name = "RUNTIME")]
    pub(super) runtime: Option<Runtime>,
    /// The cgroup driver, for a CRI runtime that does not report it: cgroupfs or systemd [default: cgroupfs].
    #[arg(long, value_name = "DRIVER")]
    pub(super) cgroup_driver: Option<CgroupDriver>,
    /// TCP port of the kubelet (logs, exec), on all addresses [default: 10250].
    #[arg(long, value_name = "PORT")]
    pub(super) kubelet_port: Option<u16>,
    #[command(flatten)]
    pub(super) images: ImageFlags,
    /// Do not add rules for pod interfaces to Docker's, ufw's or firewalld's; print the commands instead. `=false` reverts this.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(super) no_firewall_rules: Option<bool>,
    #[command(flatten)]
    pub(super) maintenance: MaintenanceFlags,
}

/// Which machine's data a command is about.
#[derive(Args, Clone, Debug)]
struct DataDir {
    /// The cluster's data directory.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
}

impl DataDir {
    /// The flags of a cluster there, as far as its seat knows them.
    fn flags(&self) -> Result<Flags, Failure> {
        super::ha::with_membership(Flags {
            data_dir: self.data_dir.clone(),
            ..Flags::try_parse_from(["cluster"])?
        })
    }
}

/// Flags of `cluster leave`.
#[derive(Args, Clone, Debug)]
pub(super) struct LeaveFlags {
    /// The data directory that this machine joined with.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// How long to wait for the drain, in seconds.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    pub(super) timeout: u64,
    /// Leave even if the drain fails or the cluster is unreachable; then remove the Node with `kubectl delete node`.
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
            Some(Subcommands::Join(flags)) => {
                State::read(&flags.data_dir)?;
                flags.maintenance.remember(&flags.data_dir)?;
                join::run(*flags, shutdown).await
            }
            Some(Subcommands::Status(of)) => interruptible(&shutdown, status::run(of)).await,
            Some(Subcommands::Backup(command)) => interruptible(&shutdown, command.run()).await,
            Some(Subcommands::Restore(command)) => interruptible(&shutdown, command.run()).await,
            Some(Subcommands::Recover(command)) => interruptible(&shutdown, command.run()).await,
            Some(Subcommands::Certificate(command)) => interruptible(&shutdown, command.run()).await,
            Some(Subcommands::Leave(flags)) => {
                tokio::select! {
                    left = join::leave(flags) => left,
                    () = shutdown.cancelled() => Err("interrupted: the machine is still a node".into()),
                }
            }
            Some(Subcommands::Token(command)) => command.run().await,
            Some(Subcommands::Image(command)) => command.run(shutdown).await,
            Some(Subcommands::Runtime(command)) => command.run(shutdown).await,
            Some(Subcommands::Service(command)) => {
                let interrupted = || Err("interrupted: see `systemctl status cluster` for its state".into());
                shutdown.run_until_cancelled(command.run()).await.unwrap_or_else(interrupted)
            }
            Some(Subcommands::Console(command)) => command.run(shutdown).await,
            Some(Subcommands::CsiDriver(driver)) => driver.run(shutdown).await,
            Some(Subcommands::Encryption(command)) => {
                shutdown.run_until_cancelled(command.run()).await.unwrap_or(Err("interrupted".into()))
            }
            Some(Subcommands::Envtest(command)) => command.run(),
            Some(Subcommands::Doctor(flags)) => super::doctor::run(*flags).await,
        }
    }
}

async fn interruptible(
    shutdown: &CancellationToken,
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    shutdown
        .run_until_cancelled(command)
        .await
        .unwrap_or_else(|| Err("interrupted: run it again to complete it".into()))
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
        let Some(Subcommands::Join(flags)) = read(&typed).unwrap().machines else { panic!("it is join") };
        assert_eq!(flags.address.as_deref(), Some("192.0.2.1:6443"));
        assert!(read(&format!("{typed} --control-plane")).is_err(), "a token alone gets no keys");
        read("cluster join").expect("it has joined before");
        for wrong in ["cluster join 192.0.2.1", "cluster join --token abc", "cluster join --ca-hash 12"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
