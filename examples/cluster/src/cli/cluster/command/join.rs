//! The `cluster join` subcommand, which adds this machine to a cluster as a node.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Args, CommandFactory};
use kube_cluster_compose::Failure;
use kube_cluster_machine::{
    self as machine, CertificateKey, ClusterSettings, CustomBackends, JoinRequest, MachineConfig,
    RuntimeChoice, StoreChoice,
};
use kube_cluster_programs::etcd_flags::EtcdFlags;
use kube_cluster_programs::host;
use kube_cluster_programs::logging::{LogFlags, LogSetup};
use kube_cluster_programs::node_role::{CniFlags, ImageFlags};
use kube_node::adapter::cri::CgroupDriver;
use kube_node::internal::{BootstrapToken, KeyHash};
use tokio_util::sync::CancellationToken;

use crate::cli::cluster::flags::families::{self, PerFamily};
use crate::cli::cluster::flags::{ClusterFlags, EMPTY_CONFIG_FLAG, Flags, MaintenanceFlags, RoleOptions};
use crate::cli::cluster::service::merge;

/// Flags of `cluster join`. The machine persists their values, so later starts can omit them.
#[derive(Args, Clone, Debug)]
pub(super) struct JoinFlags {
    /// Stands for a config file without any text.
    #[arg(id = EMPTY_CONFIG_FLAG, long = EMPTY_CONFIG_FLAG, hide = true)]
    has_empty_config: bool,
    /// The API server, as HOST[:PORT].
    #[arg(value_name = "ADDRESS", requires_all = ["token", "ca_hash"])]
    address: Option<String>,
    /// The bootstrap token, ID.SECRET.
    #[arg(long, value_name = "TOKEN")]
    token: Option<BootstrapToken>,
    /// The hash of the cluster's CA, used to verify the cluster's identity.
    #[arg(long, value_name = "sha256:HASH")]
    ca_hash: Option<KeyHash>,
    /// Run the control plane here too: as static pods with the embedded store, otherwise in this process.
    #[arg(long, requires_all = ["certificate_key", "address"])]
    control_plane: bool,
    /// Key that decrypts the shared control plane certificates and keys, for --control-plane.
    #[arg(long, requires = "control_plane", value_name = "KEY")]
    certificate_key: Option<CertificateKey>,
    /// The external etcd of a control plane node, as etcd=URL[,URL...]. This and the --etcd-* flags default to the values
    /// of the node that created the token.
    #[arg(long, value_name = "STORE")]
    store: Option<StoreChoice>,
    #[command(flatten)]
    etcd: EtcdFlags,
    /// How long to keep trying while the cluster cannot be reached or verified, or does not know the token yet.
    #[arg(long, default_value = "0s", value_parser = kube_api_values::duration::parse_unsigned, value_name = "DURATION")]
    wait: std::time::Duration,
    /// Run the preflight checks and print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
    /// Let a worker follow the cluster at ADDRESS although it is, or may be, another than the one that it has joined.
    #[arg(long)]
    force: bool,
    /// Directory for all state: certificates, images, containers.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
    /// This node's name [default: the host name].
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// The node's IP address, reachable from other machines; two addresses for dual-stack [default: the
    /// source address of the default route].
    #[arg(long, value_parser = families::parse::<IpAddr>, value_name = "IP[,IP]")]
    node_ip: Option<PerFamily<IpAddr>>,
    /// For a worker that accepts no inbound connections, as behind NAT: carry logs, exec, metrics and volume requests over a
    /// connection that it opens to each API server. `=false` reverts this.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    node_tunnel: Option<bool>,
    #[command(flatten)]
    network: CniFlags,
    #[command(flatten)]
    options: RoleOptions,
    /// The container runtime: embedded, which needs root, cri=SOCKET, or fake (simulated containers) [default: as at the last start; at the first, embedded].
    #[arg(long, value_parser = crate::cli::cluster::flags::paths::parse_runtime, value_name = "RUNTIME")]
    runtime: Option<RuntimeChoice>,
    /// The cgroup driver, for a CRI runtime that does not report it: cgroupfs or systemd [default: cgroupfs].
    #[arg(long, value_name = "DRIVER")]
    cgroup_driver: Option<CgroupDriver>,
    /// TCP port of the kubelet (logs, exec), on all addresses [default: 10250].
    #[arg(long, value_name = "PORT")]
    kubelet_port: Option<u16>,
    #[command(flatten)]
    images: ImageFlags,
    /// Do not add firewall rules for pod interfaces to Docker, ufw or firewalld; print the commands instead.
    /// `=false` reverts this.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    no_firewall_rules: Option<bool>,
    #[command(flatten)]
    maintenance: MaintenanceFlags,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl JoinFlags {
    pub(super) async fn run(
        self,
        backends: CustomBackends,
        shutdown: CancellationToken,
    ) -> Result<(), Failure> {
        let (mut config, mut request) = self.into_config();
        config.backends = backends;

        // Every user of the host can read a process's command line, so the process restarts without the token.
        let args: Vec<String> =
            std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
        let has_explicit_settings = config.cluster != ClusterSettings::default();
        request.restart_arguments =
            restart_args_without_token(&args, &config.data_dir, has_explicit_settings);

        Ok(machine::join(config, request, shutdown).await?)
    }

    pub(super) fn log_setup(&self) -> LogSetup<'static> {
        if self.dry_run {
            return LogSetup::command();
        }
        LogSetup::server(self.log.or(machine::internal::saved_log_flags(&self.data_dir)))
    }

    /// Returns whether `--dry-run` or `--force` is set. Both apply to one invocation only, and must not be
    /// repeated on every start.
    pub(super) fn is_one_time(&self) -> bool {
        self.dry_run || self.force
    }

    pub(crate) fn into_config(self) -> (MachineConfig, JoinRequest) {
        // The pattern is exhaustive, so that a flag without an effect is a compile error.
        let Self {
            has_empty_config,
            address,
            token,
            ca_hash,
            control_plane: _,
            certificate_key,
            store,
            etcd,
            wait,
            dry_run,
            force,
            data_dir,
            node_name,
            node_ip,
            node_tunnel,
            network,
            options,
            runtime,
            cgroup_driver,
            kubelet_port,
            images,
            no_firewall_rules,
            maintenance,
            log: _,
            cluster,
        } = self;

        let mut config = MachineConfig::new(data_dir);
        config.keeps_settings = has_empty_config;
        config.roles = options.into();
        config.maintenance = maintenance.into();
        config.cluster = cluster.into();

        config.node.name = node_name;
        config.node.ips = node_ip.unwrap_or_default();
        config.node.tunnel = node_tunnel;
        config.node.cni = network.into();
        config.node.kubelet_port = kubelet_port;
        config.node.runtime = runtime;
        config.node.cgroup_driver = cgroup_driver;
        config.node.images = images.into();
        config.node.no_firewall_rules = no_firewall_rules;

        config.control_plane.store = store.unwrap_or(StoreChoice::Embedded);
        config.control_plane.etcd = etcd.into();

        let mut request = JoinRequest::default();
        request.address = address;
        request.token = token;
        request.ca_hash = ca_hash;
        request.certificate_key = certificate_key;
        request.wait = wait;
        request.dry_run = dry_run;
        request.force = force;

        (config, request)
    }
}

/// Returns the arguments to restart with after `cluster join --token`: only the flags that the machine does
/// not persist. Returns `None` if `args` has no token, for example when the token is in the config file or
/// another binary embeds this command.
fn restart_args_without_token(
    args: &[String],
    data_dir: &Path,
    has_explicit_settings: bool,
) -> Option<Vec<OsString>> {
    let (subcommand, flags) = args.split_first()?;
    if subcommand != "join" || !flags.iter().any(|word| word.starts_with("--token")) {
        return None;
    }

    // Cluster-wide settings are not remembered, so their flags stay, and so does the file that may have them.
    let mut setting_flags = Vec::new();
    if has_explicit_settings {
        setting_flags = ClusterFlags::names();
        setting_flags.push("config".to_owned());
    }

    // A machine that has joined before saves the store's flags only once they have worked.
    let command = Flags::command().arg(clap::Arg::new("config").long("config"));
    let kept = merge::select_flags(&command, flags, |name| {
        name == "store" || name.starts_with("etcd-") || setting_flags.iter().any(|flag| flag == name)
    });

    let mut restart_args: Vec<OsString> = vec!["join".into(), "--data-dir".into(), data_dir.into()];
    restart_args.extend(kept.into_iter().map(OsString::from));
    Some(restart_args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_restart_drops_credentials_and_keeps_cluster_wide_flags() {
        let restart = |line: &str| {
            let args = Vec::from_iter(line.split(' ').map(str::to_owned));
            restart_args_without_token(&args, Path::new("/d"), true)
                .map(|args| args.join(" ".as_ref()).into_string().unwrap())
        };
        let line = "join 192.0.2.1 --token a.b --disable dns --control-plane --certificate-key 00 --node-ip ::1 --gateway-api --virtual-ip=::2";
        assert_eq!(restart(line).unwrap(), "join --data-dir /d --disable dns --gateway-api --virtual-ip=::2");
        assert_eq!((restart("join --disable dns"), restart("serve --token a.b")), (None, None));
    }
}
