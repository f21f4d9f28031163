//! Upstream's flags about what is not stable.

use std::sync::Arc;

use clap::Args;
use examples::{Failure, stock_flags};
use kube_api::kinds::Kinds;

const CBOR: &str = "CBORServingAndStorage";

/// Which kinds and features there are.
#[derive(Args)]
pub(crate) struct FeatureFlags {
    /// Turns APIs on or off: storagemigration.k8s.io/v1beta1=true, batch/v1/cronjobs=false, api/alpha=false.
    #[arg(long, value_delimiter = ',', value_name = "SETTINGS")]
    runtime_config: Vec<String>,
    /// CBORServingAndStorage=true serves CBOR. Other gates have no effect: kinds need only --runtime-config.
    #[arg(long, value_delimiter = ',', value_name = "GATES")]
    feature_gates: Vec<String>,
}

impl FeatureFlags {
    pub(crate) fn kinds(&self) -> Result<Arc<Kinds>, Failure> {
        Ok(Arc::new(Kinds::configured(self.runtime_config.iter().map(String::as_str))?))
    }

    pub(crate) fn cbor(&self) -> Result<bool, Failure> {
        Ok(stock_flags::gates(&self.feature_gates, &[CBOR])?.get(CBOR) == Some(&true))
    }
}
