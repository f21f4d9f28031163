//! Enables and disables built-in kinds with the syntax of upstream's `--runtime-config`.

use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};

use super::{Kind, Kinds, builtin_kinds};

impl Kinds {
    /// Returns the built-in kinds of a version with some enabled or disabled. A setting is `NAME`, `NAME=true` or
    /// `NAME=false`, where a name is `api/all`, `api/ga`, `api/beta`, `api/alpha`, `GROUP/VERSION` or
    /// `GROUP/VERSION/RESOURCE`. The most specific setting wins.
    ///
    /// ```
    /// # mod kube_api { pub use {kube_api_kinds::kinds, kube_api_schema::Level}; }
    /// use kube_api::{Level, kinds::Kinds};
    ///
    /// let settings = ["batch/v1=false", "batch/v1/jobs", "storagemigration.k8s.io/v1beta1=true"];
    /// let kinds = Kinds::configured(Level::V1_35, settings)?;
    /// assert!(kinds.find("batch", "v1", "jobs").is_some() && kinds.find("batch", "v1", "cronjobs").is_none());
    /// assert!(kinds.by_kind("storagemigration.k8s.io", "v1beta1", "StorageVersionMigration").is_some());
    /// assert!(Kinds::configured(Level::V1_35, ["batch/v9"]).is_err());
    /// # Ok::<(), kube_api_schema::error::Error>(())
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::BadRequest`] if a value is not `true` or `false`, or a setting enables an API that
    /// this server does not have.
    pub fn configured<'s>(level: Level, settings: impl IntoIterator<Item = &'s str>) -> Result<Self> {
        let settings = settings.into_iter().map(str::trim).filter(|text| !text.is_empty());
        let settings: Vec<_> = settings.map(parse).collect::<Result<_>>()?;
        let by_default = Self::at(level).iter().map(|kind| (Arc::clone(kind), true));
        let all: Vec<_> =
            by_default.chain(builtin_kinds::optional(level).map(|kind| (Arc::new(kind), false))).collect();
        let exists = |name: &str| {
            all.iter().flat_map(|(kind, _)| setting_names(kind)).any(|candidate| candidate == name)
        };
        if let Some((name, _)) = settings.iter().find(|(name, is_enabled)| *is_enabled && !exists(name)) {
            return Err(Error::bad_request(format!("runtime-config: this server has no {name} at {level}")));
        }
        let configured = |name: String| {
            settings.iter().rfind(|(configured, _)| *configured == name).map(|(_, is_enabled)| *is_enabled)
        };
        let served = all.into_iter().filter(|(kind, by_default)| {
            setting_names(kind).into_iter().find_map(configured).unwrap_or(*by_default)
        });
        Ok(Self::new(served.map(|(kind, _)| kind)))
    }
}

fn parse(text: &str) -> Result<(&str, bool)> {
    let (name, value) = text.split_once('=').unwrap_or((text, "true"));
    let wrong =
        |_| Error::bad_request(format!("runtime-config: invalid value {value:?} of {name}: true or false"));
    let name = if name == "api/v1" { "v1" } else { name.trim_start_matches('/') };
    Ok((name, value.to_ascii_lowercase().parse().map_err(wrong)?))
}

/// Returns the setting names that match a kind, most specific first.
fn setting_names(kind: &Kind) -> [String; 4] {
    let stage = ["alpha", "beta"].into_iter().find(|stage| kind.version.contains(stage)).unwrap_or("ga");
    [
        format!("{}/{}", kind.api_version(), kind.plural),
        kind.api_version(),
        format!("api/{stage}"),
        "api/all".into(),
    ]
}
