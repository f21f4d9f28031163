//! Builds and checks the arguments of the API server and the controller manager.

use std::path::Path;
use std::sync::Arc;

use kube_api::internal::BuilderExt;
use kube_api::pki::Identity;
use kube_api::{ApiServer, Level};
use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kube_apiserver::ApiServerOptions;
use kube_cluster_programs::binaries::kube_controller_manager::ControllerManagerOptions;
use kube_cluster_programs::role_arguments::{API_SERVER, CONTROLLER_MANAGER, overrides};
use kube_store::MemoryStore;

use crate::components::{encryption, health_endpoint};
use crate::config::cidrs;
use crate::resolve::specs::ControlPlaneArguments;

impl ControlPlaneArguments {
    /// Returns the kube-apiserver arguments: those derived from the machine's configuration, followed by the
    /// user's. `pki` is the PKI directory as the API server sees it.
    pub(crate) fn api_server_arguments(&self, pki: &Path) -> Vec<String> {
        let user_arguments = &self.roles.kube_apiserver_arg;
        let mut arguments = Vec::new();

        if self.manages_encryption {
            arguments.extend(encryption::arguments(pki));
        }
        if self.has_metrics_api {
            arguments.push("--builtin-metrics".to_owned());
        }
        if let Some(version) = self.roles.version_argument() {
            arguments.push(version);
        }
        if let Some(issuer) = &self.issuer_argument
            && !overrides(user_arguments, issuer)
        {
            arguments.push(issuer.clone());
        }

        arguments.extend(user_arguments.iter().filter(|argument| !argument.is_empty()).cloned());
        arguments
    }

    /// Parses the options of an in-process API server.
    pub(crate) fn api_server_options(&self) -> Result<ApiServerOptions, Failure> {
        let mut arguments = self.api_server_arguments(&self.data_dir.join("pki"));
        let modes: Vec<_> = self.authorization_modes.iter().map(ToString::to_string).collect();

        let defaults = [
            format!("--authorization-mode={}", modes.join(",")),
            "--enable-bootstrap-token-auth=true".to_owned(),
        ];
        for default in defaults {
            if !overrides(&arguments, &default) {
                arguments.push(default);
            }
        }

        API_SERVER.read(&arguments)
    }

    /// Parses the options of an in-process controller manager.
    pub(crate) fn controller_options(&self) -> Result<ControllerManagerOptions, Failure> {
        let mut arguments = vec![format!("--cluster-cidr={}", cidrs::comma_separated(&self.cluster_cidrs))];
        arguments.extend_from_slice(&self.roles.kube_controller_manager_arg);
        CONTROLLER_MANAGER.read(&arguments)
    }

    /// Validates the control plane options by building a throwaway API server, so that an error is reported
    /// here instead of crashing a static pod.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        health_endpoint::check_addresses(&self.roles)?;

        let options = self.api_server_options()?;
        let latest = throwaway_api_server(&options).await?;
        if !self.roles.kube_apiserver_arg.is_empty() && latest.build().await.is_err() {
            // Retries at the oldest Kubernetes version: the cluster's version is in a store that is not
            // running yet, and the options may be meant for that version.
            let mut oldest = throwaway_api_server(&options).await?;
            oldest.config_mut().initial_level = Level::V1_35;
            oldest.build().await?;
        }

        self.controller_options()?.settings.config()?.validate()?;
        self.roles.scheduler()?.settings(Default::default())?;
        Ok(())
    }
}

/// Returns the builder of an API server with these options and an empty store in memory.
async fn throwaway_api_server(options: &ApiServerOptions) -> Result<kube_api::Builder, Failure> {
    // `peer-ca-file` needs a proxy client certificate, but this server has no peer to present it to.
    let placeholder = Identity { cert_pem: String::new(), key_pem: String::new() };
    let builder =
        ApiServer::builder(Arc::new(MemoryStore::new())).proxy_client(placeholder).config(options.config()?);

    Ok(options.apply(builder).await?.builder)
}
