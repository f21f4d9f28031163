//! The command-line flags of kube-controller-manager.

use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{ArgAction, Parser};
use kube::config::AuthInfo;
use kube_cluster_compose::Failure;
use kube_ctrl::{Config, ControllerManager};
use tokio::runtime::Handle;

use super::election::LeaderElectionFlags;
use super::settings::ControllerTuningFlags;
use super::signers::SignerFlags;
use super::{ignored, multiplex};
use crate::flags::files::read_text;
use crate::flags::serving_flags::ServingFlags;
use crate::flags::stock_defaults::StockDefaults;
use crate::flags::stock_flags;
use crate::network::accounts::ServiceAccountClients;
use crate::network::client;

/// Runs the controllers that reconcile the cluster's actual state with its desired state.
#[derive(Parser)]
#[command(name = "kube-controller-manager", version)]
pub(crate) struct ControllerManagerFlags {
    /// Path to the kubeconfig file for the API server [default: the in-cluster service account].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The address of the API server, instead of the kubeconfig's.
    #[arg(long, value_name = "URL")]
    master: Option<String>,
    #[command(flatten)]
    pub(crate) election: LeaderElectionFlags,
    /// Run each controller as its own service account, with the permissions of its role. Otherwise all run as the kubeconfig's
    /// user, who then needs the permissions of all of them.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    use_service_account_credentials: bool,
    #[command(flatten)]
    settings: ControllerTuningFlags,
    /// The root CA published to pods in the ConfigMap kube-root-ca.crt.
    #[arg(long, value_name = "FILE")]
    root_ca_file: Option<PathBuf>,
    #[command(flatten)]
    signers: SignerFlags,
    #[command(flatten)]
    pub(crate) serving: ServingFlags,
    #[command(flatten)]
    stock_defaults: StockDefaults,
    /// Log verbosity: 4 and above for debug messages [default: what RUST_LOG says, or 0].
    #[arg(long, short, value_name = "LEVEL")]
    v: Option<u8>,
}

impl ControllerManagerFlags {
    /// Parses the command line and warns on stderr about flags that have no effect.
    ///
    /// # Errors
    /// Returns clap's errors, including the one for `--help`.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        stock_flags::read(&ignored::flags())
    }

    /// Returns the `tracing` log level for `-v`.
    pub(crate) fn log_level(&self) -> Option<&'static str> {
        stock_flags::level(self.v)
    }

    /// Loads the client config: the API server's address and the credentials.
    pub(crate) async fn client_config(&self) -> Result<kube::Config, Failure> {
        client::find(self.kubeconfig.as_deref(), self.master.as_deref()).await
    }

    /// Builds the controller manager, with clients whose background tasks run on `runtime`.
    pub(crate) fn manager(
        &self,
        cluster: &kube::Config,
        runtime: &Handle,
    ) -> Result<ControllerManager, Failure> {
        let _runtime_guard = runtime.enter();
        let client = multiplex::client(cluster.clone())?;
        let config = self.config(cluster)?;
        let mut manager = ControllerManager::new(client.clone(), config);
        if self.use_service_account_credentials {
            let mut anonymous = cluster.clone();
            anonymous.auth_info = AuthInfo::default();
            let accounts = ServiceAccountClients::new(client, multiplex::client(anonymous)?);
            manager = manager.acting_as(move |name| accounts.client(name));
        }
        self.signers.apply(manager)
    }

    fn config(&self, cluster: &kube::Config) -> Result<Config, Failure> {
        let mut config = self.settings.config()?;
        if self.stock_defaults.is_enabled {
            config.root_ca = cluster.root_cert.iter().flatten().map(|der| certificate_pem(der)).collect();
            disable_unless_named(&mut config, "bootstrap-signer-controller");
            disable_unless_named(&mut config, "token-cleaner-controller");
        }

        if let Some(path) = &self.root_ca_file {
            config.root_ca = read_text(path)?;
        }
        if config.root_ca.is_empty() {
            tracing::warn!(
                "without --root-ca-file, kube-root-ca.crt is not published, and pods that mount it cannot start"
            );
        }
        Ok(config)
    }
}

/// Disables a controller that upstream's `*` leaves out, unless `--controllers` names it.
fn disable_unless_named(config: &mut Config, controller: &str) {
    // `Config::runs` is asked because it also knows a controller's older name, such as `tokencleaner`.
    let controllers = config.controllers.iter().filter(|name| *name != "*").cloned().collect();
    let named = Config { controllers, ..Config::default() };
    if !named.runs(controller) {
        config.controllers.push(format!("-{controller}"));
    }
}

fn certificate_pem(der: &[u8]) -> String {
    /// The bytes that encode to one PEM line of 64 characters.
    const BYTES_PER_LINE: usize = 48;

    let lines: String = der.chunks(BYTES_PER_LINE).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::stock_defaults::fixture::{assert_matches_stock, parse};

    /// The flags in kubeadm 1.35's static pod manifest.
    const KUBEADM: &str = "--allocate-node-cidrs=true --authentication-kubeconfig=/k/controller-manager.conf
        --authorization-kubeconfig=/k/controller-manager.conf --bind-address=127.0.0.1 --client-ca-file=/p/ca.crt
        --cluster-cidr=10.244.0.0/16 --cluster-name=kubernetes --cluster-signing-cert-file=/p/ca.crt
        --cluster-signing-key-file=/p/ca.key --controllers=*,bootstrapsigner,tokencleaner
        --kubeconfig=/k/controller-manager.conf --leader-elect=true --requestheader-client-ca-file=/p/front-proxy-ca.crt
        --root-ca-file=/p/ca.crt --service-account-private-key-file=/p/sa.key --service-cluster-ip-range=10.96.0.0/12
        --use-service-account-credentials=true";

    fn config(line: &str) -> Result<Config, Failure> {
        let args = ["kube-controller-manager"].into_iter().chain(line.split_whitespace());
        let matches =
            stock_flags::command::<ControllerManagerFlags>(&ignored::flags()).try_get_matches_from(args)?;
        <ControllerManagerFlags as clap::FromArgMatches>::from_arg_matches(&matches)?.settings.config()
    }

    #[test]
    fn stock_defaults_match_stock_help() {
        assert_matches_stock::<ControllerManagerFlags>(&ignored::flags(), |_| false);
    }

    #[test]
    fn stock_defaults_select_controllers_and_root_ca() {
        let ca = rcgen::generate_simple_self_signed([]).unwrap().cert;
        let mut cluster = kube::Config::new("https://localhost".parse().unwrap());
        cluster.root_cert = Some(vec![ca.der().to_vec()]);
        let config = |line| parse::<ControllerManagerFlags>(line).config(&cluster).unwrap();
        let controllers = ["node-ipam-controller", "token-cleaner-controller", "bootstrap-signer-controller"];
        let runs = |line| controllers.map(|name| config(line).runs(name));

        assert_eq!(runs(""), [true; 3]);
        assert_eq!(runs("--stock-defaults"), [false; 3]);
        assert_eq!(
            runs("--stock-defaults --controllers=*,tokencleaner --allocate-node-cidrs"),
            [true, true, false]
        );
        assert_eq!(config("").root_ca, "");
        assert_eq!(config("--stock-defaults").root_ca, ca.pem());
    }

    #[test]
    fn kubeadm_manifest_flags_parse() {
        assert_eq!(config(KUBEADM).unwrap().controllers, ["*", "bootstrapsigner", "tokencleaner"]);
    }

    #[test]
    fn every_upstream_flag_is_supported_or_ignored() {
        let command = stock_flags::command::<ControllerManagerFlags>(&ignored::flags());
        command.clone().debug_assert();
        let is_known = |name: &&str| command.get_arguments().any(|arg| arg.get_long() == Some(name));
        let missing = include_str!("upstream.txt").split_whitespace().filter(|name| !is_known(name));
        assert_eq!(missing.collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn recycler_template_accepts_bom_and_crlf() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let flag = format!("--pv-recycler-pod-template-filepath-nfs={}", file.path().display());
        std::fs::write(&file, "\u{feff}---\r\napiVersion: v1\r\nkind: Pod\r\nmetadata: {namespace: a}\r\n")
            .unwrap();
        assert_eq!(config(&flag).unwrap().recycler_templates.nfs.unwrap().metadata.namespace.unwrap(), "a");
        std::fs::write(&file, "kind: Job").unwrap();
        assert!(config(&flag).unwrap_err().to_string().starts_with(file.path().to_str().unwrap()));
    }

    #[test]
    fn period_and_limit_flags_set_controller_config() {
        let summary = |config: Config| {
            let periods =
                [config.node_startup_grace, config.legacy_token_period].map(|period| period.as_secs());
            (periods, config.max_mirrored_endpoints, config.force_detach_after)
        };
        assert_eq!(summary(config("").unwrap()), summary(Config::default()));
        let flags = "--node-startup-grace-period=7s --legacy-service-account-token-clean-up-period=1h
            --mirroring-max-endpoints-per-subset=9 --disable-force-detach-on-timeout";
        assert_eq!(summary(config(flags).unwrap()), ([7, 3600], 9, None));
    }

    #[test]
    fn hpa_flags_set_autoscaling_config() {
        let tuned =
            |flags: &str| config(&format!("--kubeconfig=k --horizontal-pod-autoscaler-{flags}")).unwrap();
        assert_eq!(config("--kubeconfig=k").unwrap().autoscaling, Config::default().autoscaling);
        assert_eq!(tuned("downscale-stabilization=1m30s").autoscaling.downscale_stabilization.as_secs(), 90);
        assert!(tuned("tolerance=0.05").validate().is_ok() && tuned("sync-period=0s").validate().is_err());
    }

    #[test]
    fn node_cidr_mask_is_set_per_ip_family() {
        let dual =
            |more: &str| config(&format!("--kubeconfig=k --cluster-cidr=10.0.0.0/16,fd00::/64 {more}"));
        let both =
            dual("--node-cidr-mask-size-ipv6=80 --service-cluster-ip-range=10.96.0.0/12,fd01::/108").unwrap();
        assert_eq!((both.node_cidr_mask, both.node_cidr_mask_ipv6, both.service_cidrs.len()), (24, 80, 2));
        assert!(both.validate().is_ok() && dual("--node-cidr-mask-size=24").is_err());
        assert!(!dual("--allocate-node-cidrs=false").unwrap().runs("node-ipam-controller"));
    }
}
