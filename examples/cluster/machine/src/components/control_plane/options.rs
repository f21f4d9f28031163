//! Builds and checks the arguments of the API server and the controller manager.

use kube_api::internal::BuilderExt;
use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::{kube_apiserver, kube_controller_manager};
use kube_cluster_programs::role_arguments as role;
use kube_cluster_programs::role_arguments::{API_SERVER, CONTROLLER_MANAGER};

use crate::components::{encryption, health_endpoint};
use crate::config::cidrs;
use crate::resolve::specs::ControlPlaneArguments;

impl ControlPlaneArguments {
    /// Returns the kube-apiserver arguments: those derived from the machine's configuration, followed by the
    /// user's. `pki` is the PKI directory as the API server sees it.
    pub(crate) fn api_server_arguments(&self, pki: &std::path::Path) -> Vec<String> {
        let metrics = self.has_metrics_api.then(|| "--builtin-metrics".to_owned());
        let encryption = if self.manages_encryption { encryption::arguments(pki) } else { Vec::new() };
        let derived = encryption.into_iter().chain(metrics).chain(self.roles.version_argument());

        let issuer = self.issuer_argument.clone();
        derived
            .chain(issuer.filter(|issuer| !role::overrides(&self.roles.kube_apiserver_arg, issuer)))
            .chain(self.roles.kube_apiserver_arg.iter().filter(|argument| !argument.is_empty()).cloned())
            .collect()
    }

    pub(crate) fn api_server_options(&self) -> Result<kube_apiserver::ApiServerOptions, Failure> {
        let mut arguments = self.api_server_arguments(&self.data_dir.join("pki"));
        let modes: Vec<_> = self.authorization_modes.iter().map(ToString::to_string).collect();

        for default_argument in [
            format!("--authorization-mode={}", modes.join(",")),
            "--enable-bootstrap-token-auth=true".to_owned(),
        ] {
            if !role::overrides(&arguments, &default_argument) {
                arguments.push(default_argument);
            }
        }

        API_SERVER.read(&arguments)
    }

    pub(crate) fn controller_options(
        &self,
    ) -> Result<kube_controller_manager::ControllerManagerOptions, Failure> {
        let range = format!("--cluster-cidr={}", cidrs::comma_separated(&self.cluster_cidrs));
        CONTROLLER_MANAGER.read(&[&[range], &self.roles.kube_controller_manager_arg[..]].concat())
    }

    /// Validates the control plane options by building a throwaway API server, so that an error is reported
    /// here instead of crashing a static pod.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        health_endpoint::check_addresses(&self.roles)?;
        let options = self.api_server_options()?;

        let builder = async || {
            let builder = kube_api::ApiServer::builder(std::sync::Arc::new(kube_store::MemoryStore::new()));
            // `peer-ca-file` needs a proxy client certificate, but this server has no peer to present it to.
            let unused = kube_api::pki::Identity { cert_pem: String::new(), key_pem: String::new() };
            options
                .apply(builder.proxy_client(unused).config(options.config()?))
                .await
                .map(|applied| applied.builder)
        };

        let latest = builder().await?;
        if !self.roles.kube_apiserver_arg.is_empty() && latest.build().await.is_err() {
            // Retries at the oldest Kubernetes version: the cluster's version is in a store that is not
            // running yet, and the options may be meant for that version.
            let mut oldest = builder().await?;
            oldest.config_mut().initial_level = kube_api::Level::V1_35;
            oldest.build().await?;
        }

        self.controller_options()?.settings.config()?.validate()?;
        self.roles.scheduler()?.settings(Default::default()).map(drop)
    }
}
