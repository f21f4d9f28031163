//! The arguments of the `DynamicResources` plugin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use kube_api_values::duration;
use serde::Deserialize;

use super::DynamicResources;
use super::selector::{BuiltinSelectors, SelectorCache};
use crate::Error;
use crate::field_error::FieldErrors;
use crate::framework::PluginArgs;
use crate::plugins::args::{decode, errors_to_result};

/// The number of CEL cost units that count as one second. The scheduling cycle has no clock, so
/// `filterTimeout` is converted into a cost budget.
const COST_PER_SECOND: u64 = 20_000_000;
/// The default `filterTimeout` in seconds, as in upstream.
const DEFAULT_FILTER_TIMEOUT_SECS: u64 = 10;
/// The default `bindingTimeout`, as in upstream.
const DEFAULT_BINDING_TIMEOUT: Duration = Duration::from_secs(600);

/// The feature gates that `featureGates` accepts.
const FEATURE_GATES: [&str; 2] = ["DRADeviceTaints", "DRAPartitionableDevices"];

/// Dynamic resource allocation (DRA) feature gates. [`DynamicResources::default`] has all of them on, as Kubernetes has since v1.36.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct DeviceFeatures {
    /// `DRADeviceTaints`: tainted devices are allocated only to requests that tolerate them. Default false: taints are
    /// ignored.
    pub device_taints: bool,
    /// `DRAPartitionableDevices`: devices may share counters and select their nodes individually. Default false: such
    /// devices are not used.
    pub partitionable_devices: bool,
}

#[derive(Debug, Deserialize)]
struct Timeout(#[serde(with = "duration")] SignedDuration);

#[derive(Debug, Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct DynamicResourcesArgs {
    filter_timeout: Option<Timeout>,
    binding_timeout: Option<Timeout>,
    feature_gates: BTreeMap<String, bool>,
}

impl DynamicResources {
    /// Parses `DynamicResourcesArgs`: `filterTimeout` (zero for none), `bindingTimeout` (default ten minutes), and
    /// `featureGates` (`DRADeviceTaints` and `DRAPartitionableDevices`, both on by default), which upstream takes from
    /// the command line.
    ///
    /// Unlike upstream, `bindingTimeout` counts from the start of each binding attempt, not from the allocation.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] for unknown fields or feature gates, and for negative durations.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        let args: DynamicResourcesArgs =
            decode(Self::NAME, args, &["filterTimeout", "bindingTimeout", "featureGates"])?;
        let mut plugin = Self::default();
        let mut errors = FieldErrors::default();
        if let Some(Timeout(timeout)) = args.filter_timeout {
            let text = format!("{:?}", duration::format(timeout));
            errors.invalid_if(timeout.is_negative(), "filterTimeout", text, "must be zero or positive");
            let millis = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
            plugin.budget =
                if millis == 0 { u64::MAX } else { millis.saturating_mul(COST_PER_SECOND / 1000) };
        }
        if let Some(Timeout(timeout)) = args.binding_timeout {
            let text = format!("{:?}", duration::format(timeout));
            errors.invalid_if(timeout.as_secs() < 1, "bindingTimeout", text, "must be at least 1 second");
            plugin.binding_timeout = timeout.unsigned_abs().min(Duration::from_secs(u32::MAX.into()));
        }
        for (gate, on) in &args.feature_gates {
            match gate.as_str() {
                "DRADeviceTaints" => plugin.features.device_taints = *on,
                "DRAPartitionableDevices" => plugin.features.partitionable_devices = *on,
                _ => errors.unsupported("featureGates", gate, &FEATURE_GATES),
            }
        }
        errors_to_result(Self::NAME, errors)?;
        Ok(plugin)
    }
}

impl Default for DynamicResources {
    /// Enables all feature gates. An API server that has a feature disabled drops the feature's fields.
    fn default() -> Self {
        Self {
            features: DeviceFeatures { device_taints: true, partitionable_devices: true },
            budget: DEFAULT_FILTER_TIMEOUT_SECS * COST_PER_SECOND,
            binding_timeout: DEFAULT_BINDING_TIMEOUT,
            selectors: Arc::new(SelectorCache::new(Arc::new(BuiltinSelectors))),
        }
    }
}
