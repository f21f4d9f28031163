//! The Kubernetes version of the simulated cluster.

use std::ops::RangeInclusive;

use kube_api::Level;
use kube_sched::simulation::Objects;

use super::caveats::Caveats;

/// The minor versions whose scheduler and controllers are modelled.
const MODELLED: RangeInclusive<u32> = 34..=Level::LATEST.minor() as u32;

/// A minor version, and how it is known.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Version {
    /// The minor version, such as 36.
    pub minor: u32,
    /// How the version is known.
    pub source: VersionSource,
}

/// The origin of a [`Version`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionSource {
    /// The caller has set it.
    Configured,
    /// The API server has reported it.
    Server,
    /// It is that of the newest kubelet.
    Kubelets,
    /// The input has none, so it is the latest.
    Default,
}

impl Version {
    /// Finds the version of a cluster, and records in `caveats` how certain it is.
    pub(super) fn find(configured: Option<u32>, objects: &Objects, caveats: &mut Caveats) -> Self {
        let version = if let Some(minor) = configured {
            Self { minor, source: VersionSource::Configured }
        } else if let Some(minor) = objects.minor_version() {
            Self { minor, source: VersionSource::Server }
        } else {
            Self::guess(objects, caveats)
        };

        let minor = version.minor;
        let nearest = minor.clamp(*MODELLED.start(), *MODELLED.end());
        if nearest != minor {
            caveats.warnings.push(format!("Kubernetes 1.{minor} is simulated as 1.{nearest}"));
        }
        version
    }

    /// Returns the version of the newest kubelet, or else the latest.
    fn guess(objects: &Objects, caveats: &mut Caveats) -> Self {
        let kubelet_versions = objects.kubelet_minor_versions();
        if let Some(&minor) = kubelet_versions.last() {
            let caveat = format!(
                "no emulated version is set, so the version is 1.{minor}, that of the newest kubelet"
            );
            if kubelet_versions.len() > 1 {
                caveats.warnings.push(caveat);
            } else {
                caveats.assumptions.push(caveat);
            }
            return Self { minor, source: VersionSource::Kubelets };
        }

        // Stored nodes come from a real cluster, which may well have another version. Manifests have none.
        let minor = *MODELLED.end();
        let caveat = format!(
            "the input has no version and no emulated version is set, so it is taken to be 1.{minor}"
        );
        if objects.has_stored("Node") {
            caveats.warnings.push(caveat);
        } else {
            caveats.assumptions.push(caveat);
        }
        Self { minor, source: VersionSource::Default }
    }

    /// Returns the nearest version that the API server has.
    pub(super) fn level(self) -> Level {
        let mut levels = Level::ALL.iter().copied();
        levels.find(|level| u32::from(level.minor()) >= self.minor).unwrap_or(Level::LATEST)
    }
}
