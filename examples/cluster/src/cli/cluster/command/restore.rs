//! The `cluster restore` subcommand, which restores a backup, an etcd snapshot or a single namespace.

mod namespace;

use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_machine::CustomBackends;
use kube_cluster_machine::internal::{NamespaceSource, Reporter, perform};
use kube_cluster_machine::procedure::Restore;

use self::namespace::NamespaceCommand;
use super::DataDirFlag;
use crate::cli::cluster::flags::BackupFlags;

#[derive(Args, Debug)]
pub(super) struct RestoreCommand {
    /// A file written by `cluster backup` or `etcdctl snapshot save`, or s3:NAME as printed by
    /// `cluster backup --list`.
    #[arg(value_name = "FILE", required_unless_present = "namespace")]
    file: Option<PathBuf>,
    /// Restore only this namespace and its deleted volumes, into the running cluster, and overwrite nothing. Without
    /// FILE, it comes from the copy that was kept at its deletion.
    #[arg(long, short, value_name = "NAME", conflicts_with_all = ["force", "service_cidr", "cluster_cidr"])]
    namespace: Option<String>,
    /// Restore the namespace under this name.
    #[arg(long = "as", value_name = "NAME", requires = "namespace")]
    new_name: Option<String>,
    /// The administrator's kubeconfig, for --namespace [default: DATA_DIR/admin.kubeconfig].
    #[arg(long, value_name = "FILE", requires = "namespace")]
    kubeconfig: Option<PathBuf>,
    /// The age identity file that decrypts the backup.
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Validate the backup and print the steps, or the reason why the restore would be refused. The cluster
    /// may be running.
    #[arg(long)]
    dry_run: bool,
    /// Restore even if this machine is a worker, other control plane nodes are running or unreachable, or a
    /// CIDR overlaps a host network.
    #[arg(long)]
    force: bool,
    /// The Service CIDR of a snapshot that does not record it.
    #[arg(long, value_name = "CIDR")]
    service_cidr: Option<IpNet>,
    /// The pod CIDR of a snapshot that does not record it.
    #[arg(long, value_name = "CIDR")]
    cluster_cidr: Option<IpNet>,
    #[command(flatten)]
    dir: DataDirFlag,
    #[command(flatten)]
    target: BackupFlags,
}

impl RestoreCommand {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let Self {
            file,
            namespace,
            new_name,
            kubeconfig,
            identity,
            dry_run,
            force,
            service_cidr,
            cluster_cidr,
            dir,
            target,
        } = self;

        if let Some(name) = namespace {
            let source = NamespaceSource { data_dir: dir.data_dir, file, identity, target: target.into() };
            return NamespaceCommand { source, name, new_name, kubeconfig, dry_run }.run().await;
        }

        let mut procedure = Restore::default();
        procedure.file = file.ok_or("pass a backup file, or --namespace")?;
        procedure.identity = identity;
        procedure.dry_run = dry_run;
        procedure.force = force;
        procedure.service_cidr = service_cidr;
        procedure.cluster_cidr = cluster_cidr;
        procedure.data_dir = dir.data_dir;
        procedure.target = target.into();
        procedure.backends = backends;

        perform::restore(procedure, &Reporter::printing()).await
    }
}
