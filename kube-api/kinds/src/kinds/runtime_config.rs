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
        let settings: Vec<Setting<'_>> = settings.map(Setting::parse).collect::<Result<_>>()?;
        let standard = Self::at(level);
        let optional: Vec<Arc<Kind>> = builtin_kinds::optional(level).map(Arc::new).collect();

        // Disabling an API that the server lacks is harmless, so only enabling one is an error.
        for &Setting { name, is_enabled } in &settings {
            let mut known_names = standard.iter().chain(&optional).flat_map(|kind| setting_names(kind));
            if is_enabled && !known_names.any(|known| known == name) {
                return Err(Error::bad_request(format!(
                    "runtime-config: this server has no {name} at {level}"
                )));
            }
        }

        let standard = standard.iter().filter(|kind| is_enabled(kind, &settings).unwrap_or(true));
        let optional = optional.iter().filter(|kind| is_enabled(kind, &settings).unwrap_or(false));
        Ok(Self::new(standard.chain(optional).cloned()))
    }
}

/// One entry of `--runtime-config`.
#[derive(Clone, Copy)]
struct Setting<'s> {
    name: &'s str,
    is_enabled: bool,
}

impl<'s> Setting<'s> {
    fn parse(text: &'s str) -> Result<Self> {
        let (name, value) = text.split_once('=').unwrap_or((text, "true"));
        let Ok(is_enabled) = value.to_ascii_lowercase().parse::<bool>() else {
            let message = format!("runtime-config: invalid value {value:?} of {name}: true or false");
            return Err(Error::bad_request(message));
        };

        // The core group has no name, so `api/v1` and `/v1` both mean `v1`.
        let name = if name == "api/v1" { "v1" } else { name.trim_start_matches('/') };
        Ok(Self { name, is_enabled })
    }
}

/// Returns the value of the most specific setting that matches a kind. Of equal names, the last one counts.
fn is_enabled(kind: &Kind, settings: &[Setting<'_>]) -> Option<bool> {
    for name in setting_names(kind) {
        if let Some(setting) = settings.iter().rfind(|setting| setting.name == name) {
            return Some(setting.is_enabled);
        }
    }
    None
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
