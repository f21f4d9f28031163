//! The plugin's arguments.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use serde::Deserialize;

use super::DynamicResources;
use super::selector::{BuiltinSelectors, Selectors};
use crate::Error;
use crate::complaint::{Complaints, go_duration};
use crate::framework::PluginArgs;
use crate::plugins::args::{accept, decode};

/// A decision has no clock, so a time limit is turned into work: so much of it is done in a second.
const COST_PER_SECOND: u64 = 20_000_000;
/// How long allocating devices for a pod may take, in seconds, as upstream.
const DEFAULT_TIMEOUT: u64 = 10;

/// The gates that may be given.
const GATES: [&str; 2] = ["DRADeviceTaints", "DRAPartitionableDevices"];

/// Dynamic resource allocation (DRA) feature gates. [`DynamicResources::default`] has all of them on, as Kubernetes has since v1.36.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeviceFeatures {
    /// `DRADeviceTaints`: tainted devices are allocated only to requests that tolerate them. Default false: taints are
    /// ignored.
    pub device_taints: bool,
    /// `DRAPartitionableDevices`: devices may share counters and select their nodes individually. Default false: such
    /// devices are not used.
    pub partitionable_devices: bool,
}

#[derive(Debug, Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Args {
    filter_timeout: Option<SignedDuration>,
    binding_timeout: Option<SignedDuration>,
    feature_gates: BTreeMap<String, bool>,
}

impl DynamicResources {
    /// Parses `DynamicResourcesArgs`: `filterTimeout` (zero for none), `bindingTimeout` (default ten minutes), and
    /// `featureGates` as in [`DeviceFeatures`], which upstream takes from the command line.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] for unknown fields or feature gates, and for negative durations.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        let args: Args = decode(Self::NAME, args, &["filterTimeout", "bindingTimeout", "featureGates"])?;
        let (mut plugin, mut complaints) = (Self::default(), Complaints::default());
        if let Some(timeout) = args.filter_timeout {
            let text = format!("{:?}", go_duration(timeout));
            complaints.invalid_if(timeout.is_negative(), "filterTimeout", text, "must be zero or positive");
            let millis = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
            plugin.budget =
                if millis == 0 { u64::MAX } else { millis.saturating_mul(COST_PER_SECOND / 1000) };
        }
        if let Some(timeout) = args.binding_timeout {
            let text = format!("{:?}", go_duration(timeout));
            complaints.invalid_if(timeout.as_secs() < 1, "bindingTimeout", text, "must be at least 1 second");
            plugin.binding_timeout = timeout.unsigned_abs().min(Duration::from_secs(u32::MAX.into()));
        }
        for (gate, on) in &args.feature_gates {
            match gate.as_str() {
                "DRADeviceTaints" => plugin.features.device_taints = *on,
                "DRAPartitionableDevices" => plugin.features.partitionable_devices = *on,
                _ => complaints.unsupported("featureGates", gate, &GATES),
            }
        }
        accept(Self::NAME, complaints)?;
        Ok(plugin)
    }
}

impl Default for DynamicResources {
    /// All features are on. An API server that has one off drops its fields.
    fn default() -> Self {
        Self {
            features: DeviceFeatures { device_taints: true, partitionable_devices: true },
            budget: DEFAULT_TIMEOUT * COST_PER_SECOND,
            binding_timeout: Duration::from_secs(600),
            selectors: Arc::new(Selectors::new(Arc::new(BuiltinSelectors))),
        }
    }
}
