//! The flags for the emulated version, runtime config and feature gates.

use std::sync::Arc;

use clap::Args;
use kube_api::internal::BuilderExt;
use kube_api::kinds::Kinds;
use kube_api::{Builder, Config, FeatureGates, Level};
use kube_cluster_compose::Failure;

use crate::flags::component_gates::CBOR;
use crate::flags::stock_flags;

/// Flags for the emulated version, the enabled APIs and feature gates.
#[derive(Args)]
pub(crate) struct ApiEnablementFlags {
    /// The Kubernetes version to serve: 1.35, 1.36 or 1.37. A newer version upgrades an existing cluster
    /// irreversibly [default: the cluster's, or 1.37 for a new one].
    #[arg(long, value_parser = emulated_version, value_name = "VERSION")]
    emulated_version: Option<Level>,
    /// Turns APIs on or off: storagemigration.k8s.io/v1beta1=true, batch/v1/cronjobs=false, api/alpha=false.
    #[arg(long, value_delimiter = ',', value_name = "SETTINGS")]
    runtime_config: Vec<String>,
    /// Feature gates, such as ContainerStopSignals=true or StrictIPCIDRValidation=false; CBORServingAndStorage=true
    /// serves CBOR. Alpha and beta resources need only --runtime-config.
    #[arg(long, value_delimiter = ',', value_name = "GATES")]
    feature_gates: Vec<String>,
}

impl ApiEnablementFlags {
    /// Sets the emulated version and the enabled APIs on the builder.
    pub(crate) fn apply(&self, mut builder: Builder) -> Builder {
        if let Some(level) = self.emulated_version {
            builder = builder.level(level);
        }

        // Without the flag the version is the cluster's, so the APIs can be chosen only once the store is read.
        let settings = self.runtime_config.clone();
        builder.kinds_at(move |level| {
            Kinds::configured(level, settings.iter().map(String::as_str)).map(Arc::new)
        })
    }

    /// Returns the default config with the feature gates applied.
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        let mut feature_gates = FeatureGates::default();
        let known: Vec<_> = feature_gates.names().chain([CBOR]).collect();
        let mut given = stock_flags::gates(&self.feature_gates, &known)?;

        let cbor = given.remove(CBOR).unwrap_or_default();
        for (name, is_on) in &given {
            feature_gates.set(name, *is_on)?;
        }
        Ok(Config { cbor, feature_gates, ..Config::default() })
    }
}

/// Parses an emulated version: `1.36`, or upstream's long form `kube=1.36`.
pub fn emulated_version(text: &str) -> kube_api::Result<Level> {
    text.trim_prefix("kube=").parse()
}
