//! The settings of a check.

use kube_api::Level;
use kube_api::ipnet::IpNet;

/// Describes the cluster that manifests are checked for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The Kubernetes version. Default: the latest.
    pub level: Level,
    /// The namespace of objects that name none. Default: `default`.
    pub namespace: String,
    /// The Service CIDR, or one of each IP family. Default: none, which means 10.96.0.0/12.
    pub service_cidrs: Vec<IpNet>,
}

impl Default for Config {
    fn default() -> Self {
        Self { level: Level::LATEST, namespace: "default".to_owned(), service_cidrs: Vec::new() }
    }
}

impl Config {
    /// Checks that the settings are valid.
    ///
    /// # Errors
    /// Returns [`kube_api::Error::BadRequest`] with the invalid setting.
    pub fn validate(&self) -> kube_api::Result<()> {
        if self.namespace.is_empty() {
            return Err(kube_api::Error::bad_request("the namespace must not be empty"));
        }
        if self.service_cidrs.len() > 2 {
            return Err(kube_api::Error::bad_request("there is at most one Service CIDR of each IP family"));
        }
        self.api_config().validate().map_err(kube_api::Error::bad_request)
    }

    pub(super) fn api_config(&self) -> kube_api::Config {
        let defaults = kube_api::Config::default();
        kube_api::Config {
            service_cidr: self.service_cidrs.first().copied().unwrap_or(defaults.service_cidr),
            secondary_service_cidr: self.service_cidrs.get(1).copied(),
            // Generated names appear in messages, and the same input should give the same report.
            seed: Some(0),
            // The server has one client, and lives for one check.
            priority_and_fairness: false,
            pack_objects: false,
            ..defaults
        }
    }
}
