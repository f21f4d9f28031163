//! Which of the built-in kinds are served, in the words of upstream's `--runtime-config`.

use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};

use super::{Kind, Kinds, rows};

impl Kinds {
    /// The built-in kinds with some turned on or off. A setting is `NAME`, `NAME=true` or `NAME=false`, where a name is `api/all`,
    /// `api/ga`, `api/beta`, `api/alpha`, `GROUP/VERSION` or `GROUP/VERSION/RESOURCE`; the one that names least decides.
    ///
    /// ```
    /// let settings = ["batch/v1=false", "batch/v1/jobs", "storagemigration.k8s.io/v1beta1=true"];
    /// let kinds = kube_api_kinds::kinds::Kinds::configured(settings)?;
    /// assert!(kinds.find("batch", "v1", "jobs").is_some() && kinds.find("batch", "v1", "cronjobs").is_none());
    /// assert!(kinds.by_kind("storagemigration.k8s.io", "v1beta1", "StorageVersionMigration").is_some());
    /// assert!(kube_api_kinds::kinds::Kinds::configured(["batch/v9"]).is_err());
    /// # Ok::<(), kube_api_schema::error::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::BadRequest`] for another value, and for what is turned on and does not exist here.
    pub fn configured<'s>(settings: impl IntoIterator<Item = &'s str>) -> Result<Self> {
        Self::configured_at(Level::default(), settings)
    }

    /// [`Kinds::configured`] for the kinds of another level than the default one.
    ///
    /// # Errors
    /// As [`Kinds::configured`].
    pub fn configured_at<'s>(level: Level, settings: impl IntoIterator<Item = &'s str>) -> Result<Self> {
        let settings = settings.into_iter().map(str::trim).filter(|text| !text.is_empty());
        let settings: Vec<_> = settings.map(setting).collect::<Result<_>>()?;
        let usual = Self::at(level).iter().map(|kind| (Arc::clone(kind), true));
        let all: Vec<_> = usual.chain(rows::optional(level).map(|kind| (Arc::new(kind), false))).collect();
        let exists = |name: &str| all.iter().flat_map(|(kind, _)| names(kind)).any(|known| known == name);
        if let Some((name, _)) = settings.iter().find(|(name, is_on)| *is_on && !exists(name)) {
            return Err(Error::bad_request(format!("runtime-config: this server has no {name} at {level}")));
        }
        let said = |name: String| settings.iter().rfind(|(said, _)| *said == name).map(|(_, is_on)| *is_on);
        let served =
            all.into_iter().filter(|(kind, usual)| names(kind).into_iter().find_map(said).unwrap_or(*usual));
        Ok(Self::new(served.map(|(kind, _)| kind)))
    }
}

fn setting(text: &str) -> Result<(&str, bool)> {
    let (name, value) = text.split_once('=').unwrap_or((text, "true"));
    let wrong =
        |_| Error::bad_request(format!("runtime-config: invalid value {value:?} of {name}: true or false"));
    let name = if name == "api/v1" { "v1" } else { name.trim_start_matches('/') };
    Ok((name, value.to_ascii_lowercase().parse().map_err(wrong)?))
}

/// What names a kind, the most exact first.
fn names(kind: &Kind) -> [String; 4] {
    let stage = ["alpha", "beta"].into_iter().find(|stage| kind.version.contains(stage)).unwrap_or("ga");
    [
        format!("{}/{}", kind.api_version(), kind.plural),
        kind.api_version(),
        format!("api/{stage}"),
        "api/all".into(),
    ]
}
