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
    /// Finds the version of a cluster, and says what that assumes.
    pub(super) fn find(configured: Option<u32>, objects: &Objects, caveats: &mut Caveats) -> Self {
        let kubelets = objects.kubelet_minor_versions();
        let candidates = [
            (configured, VersionSource::Configured),
            (objects.minor_version(), VersionSource::Server),
            (kubelets.last().copied(), VersionSource::Kubelets),
        ];
        let known = candidates.into_iter().find_map(|(minor, source)| Some((minor?, source)));
        let (minor, source) = known.unwrap_or((*MODELLED.end(), VersionSource::Default));

        let newest =
            format!("no emulated version is set, so the version is 1.{minor}, that of the newest kubelet");
        let latest = format!(
            "the input has no version and no emulated version is set, so it is taken to be 1.{minor}"
        );
        match source {
            VersionSource::Configured | VersionSource::Server => {}
            VersionSource::Kubelets if kubelets.len() > 1 => caveats.warnings.push(newest),
            VersionSource::Kubelets => caveats.assumptions.push(newest),
            VersionSource::Default if objects.has_stored("Node") => caveats.warnings.push(latest),
            VersionSource::Default => caveats.assumptions.push(latest),
        }

        let nearest = minor.clamp(*MODELLED.start(), *MODELLED.end());
        if nearest != minor {
            caveats.warnings.push(format!("Kubernetes 1.{minor} is simulated as 1.{nearest}"));
        }
        Self { minor, source }
    }

    /// Returns the nearest version that the API server has.
    pub(super) fn level(self) -> Level {
        let mut levels = Level::ALL.iter().copied();
        levels.find(|level| u32::from(level.minor()) >= self.minor).unwrap_or(Level::LATEST)
    }
}
