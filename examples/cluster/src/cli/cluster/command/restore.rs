//! The `cluster restore` subcommand, which restores a backup or an etcd snapshot.

use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_machine::Backends;
use kube_cluster_machine::procedure::Restore;

use super::DataDirFlag;
use crate::cli::cluster::flags::BackupFlags;

#[derive(Args, Debug)]
pub(super) struct RestoreCommand {
    /// A file of `cluster backup` or of `etcdctl snapshot save`, or s3:NAME as `cluster backup --list` prints it.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The age identity file that decrypts it.
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Only check the file, and print the steps or what would refuse them. The cluster may be running.
    #[arg(long)]
    dry_run: bool,
    /// Restore although this is a worker, other control plane nodes run or cannot be asked, or a range overlaps a host network.
    #[arg(long)]
    force: bool,
    /// The Service CIDR of a snapshot that does not record it.
    #[arg(long, value_name = "CIDR")]
    service_cidr: Option<IpNet>,
    /// The pod CIDR of a snapshot that does not record it.
    #[arg(long, value_name = "CIDR")]
    cluster_cidr: Option<IpNet>,
    #[command(flatten)]
    of: DataDirFlag,
    #[command(flatten)]
    flags: BackupFlags,
}

impl RestoreCommand {
    pub(super) async fn run(self, backends: Backends) -> Result<(), Failure> {
        let Self {
            file,
            identity,
            dry_run,
            force,
            service_cidr,
            cluster_cidr,
            of: DataDirFlag { data_dir },
            flags,
        } = self;
        let target = flags.into();
        assign!(Restore::default(); file, identity, dry_run, force, service_cidr, cluster_cidr, data_dir, target, backends).run().await
    }
}
