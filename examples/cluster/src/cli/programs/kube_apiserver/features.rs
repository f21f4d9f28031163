//! Upstream's flags about what is not stable.

use std::sync::Arc;

use clap::Args;
use kube_api::kinds::Kinds;
use kube_api::{Config, FeatureGates};

use crate::cli::{Failure, stock_flags};

const CBOR: &str = "CBORServingAndStorage";

/// Which kinds and features there are.
#[derive(Args)]
pub(crate) struct FeatureFlags {
    /// Turns APIs on or off: storagemigration.k8s.io/v1beta1=true, batch/v1/cronjobs=false, api/alpha=false.
    #[arg(long, value_delimiter = ',', value_name = "SETTINGS")]
    runtime_config: Vec<String>,
    /// Feature gates for alpha and beta fields, such as ContainerStopSignals=true; CBORServingAndStorage=true serves CBOR. Kinds
    /// need only --runtime-config.
    #[arg(long, value_delimiter = ',', value_name = "GATES")]
    feature_gates: Vec<String>,
}

impl FeatureFlags {
    pub(crate) fn kinds(&self) -> Result<Arc<Kinds>, Failure> {
        Ok(Arc::new(Kinds::configured(self.runtime_config.iter().map(String::as_str))?))
    }

    /// The default settings with these features.
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        let mut feature_gates = FeatureGates::default();
        let known: Vec<_> = feature_gates.names().chain([CBOR]).collect();
        let mut given = stock_flags::gates(&self.feature_gates, &known)?;
        let cbor = given.remove(CBOR).unwrap_or_default();
        given.iter().try_for_each(|(name, is_on)| feature_gates.set(name, *is_on))?;
        Ok(Config { cbor, feature_gates, ..Config::default() })
    }
}
