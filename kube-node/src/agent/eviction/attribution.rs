//! Decides whether local volumes cause disk pressure, and which of them must stop growing. Does no I/O.
//!
//! Evicting a volume's pod frees nothing, so it only serves to protect the room that is left. A volume beyond its
//! claim is stopped at the eviction threshold. One within its claim may go on until the disk is nearly full.

use std::{cmp::Reverse, collections::BTreeMap};

use super::{
    disk_usage::MeasuredVolume,
    thresholds::{EvictionResource, StarvedResource},
};
use crate::{
    pod::quantity,
    seam::PodRef,
    storage::volumes::{StoppedVolume, VolumeShortage},
};

/// A claim has no number of inodes. It gets one for this many bytes, as an ext4 of its size would.
const BYTES_PER_INODE: u64 = 16 << 10;
/// Growth below these amounts is that of ordinary logs and restarts.
const MIN_GROWTH_BYTES: u64 = 2 << 20;
const MIN_GROWTH_INODES: u64 = 64;
/// The most volumes that the Node's condition names.
const MAX_NAMED: usize = 3;

/// The users of the starved disk. Amounts are in bytes or inodes, like the starved resource.
#[derive(Debug)]
pub(super) struct DiskUsers<'a> {
    pub(super) starved: StarvedResource,
    pub(super) volumes: &'a [MeasuredVolume],
    /// Each pod's ephemeral storage.
    pub(super) pods: Vec<(PodRef, u64)>,
    pub(super) images: u64,
}

/// The usage when volumes first explained the pressure, by PV name and by pod UID.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    volumes: BTreeMap<String, u64>,
    pods: BTreeMap<String, u64>,
}

/// How a volume relates to its claim, in the order in which volumes are blamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ClaimFit {
    Exceeded,
    /// The claim is larger than the whole disk, so it says nothing about what the volume needs.
    LargerThanDisk,
    Within,
}

#[derive(Debug, Clone, Copy)]
struct Suspect<'a> {
    measured: &'a MeasuredVolume,
    fit: ClaimFit,
    used: u64,
    /// The usage beyond the claim, or all usage if there is none beyond it.
    amount: u64,
}

impl DiskUsers<'_> {
    pub(super) fn baseline(&self) -> Baseline {
        let volumes = self.suspects().into_iter().map(|it| (it.measured.volume.name.clone(), it.used));
        let pods = self.pods.iter().map(|(pod, used)| (pod.uid.clone(), *used));
        Baseline { volumes: volumes.collect(), pods: pods.collect() }
    }

    /// Returns the consequences if volumes explain the pressure, and `None` if something else does.
    pub(super) fn attribute(&self, baseline: &Baseline) -> Option<VolumeShortage> {
        let suspects = self.suspects();
        if !self.is_explained_by(&suspects) {
            return None;
        }

        let mut culprits = self.largest(&suspects);
        // Data within claims is expected, so unused images must make room for it.
        let spares_images = total(&culprits, ClaimFit::LargerThanDisk) > self.images;
        for suspect in &suspects {
            let name = &suspect.measured.volume.name;
            let is_listed = culprits.iter().any(|culprit| culprit.measured.volume.name == *name);
            if !is_listed && self.has_grown(suspect.used, baseline.volumes.get(name)) {
                culprits.push(*suspect);
            }
        }

        let must_stop =
            |it: &&Suspect<'_>| it.fit == ClaimFit::Exceeded || self.starved.is_nearly_exhausted();
        let stopped = culprits.iter().filter(must_stop).map(|culprit| StoppedVolume {
            volume: culprit.measured.volume.clone(),
            message: self.pod_message(culprit.measured),
        });
        Some(VolumeShortage {
            message: self.node_message(&culprits),
            stopped: stopped.collect(),
            spares_images,
        })
    }

    /// Returns the UIDs of the pods whose ephemeral storage is taking the room that the volumes have left.
    pub(super) fn grown_pods(&self, baseline: &Baseline) -> Vec<String> {
        let grown = self.pods.iter().filter(|(pod, used)| self.has_grown(*used, baseline.pods.get(&pod.uid)));
        grown.map(|(pod, _)| pod.uid.clone()).collect()
    }

    /// Returns whether a user has taken more since the baseline than is still available.
    fn has_grown(&self, used: u64, before: Option<&u64>) -> bool {
        let ordinary = if self.counts_inodes() { MIN_GROWTH_INODES } else { MIN_GROWTH_BYTES };
        used.saturating_sub(before.copied().unwrap_or(0)) > self.starved.threshold.available.max(ordinary)
    }

    fn counts_inodes(&self) -> bool {
        self.starved.resource == EvictionResource::Inodes
    }

    fn suspects(&self) -> Vec<Suspect<'_>> {
        let mut suspects = Vec::new();
        for measured in self.volumes {
            let used = self.starved.resource.amount_of(measured.used);
            let mut claimed = measured.volume.claimed_bytes;
            if self.counts_inodes() {
                claimed /= BYTES_PER_INODE;
            }

            let (fit, amount) = if used > claimed {
                (ClaimFit::Exceeded, used - claimed)
            } else if claimed > self.starved.capacity {
                (ClaimFit::LargerThanDisk, used)
            } else {
                (ClaimFit::Within, used)
            };
            suspects.push(Suspect { measured, fit, used, amount });
        }
        suspects
    }

    /// Half of the shortage is enough, because the disk and its users are not measured at the same moment.
    fn is_explained_by(&self, suspects: &[Suspect<'_>]) -> bool {
        let by_namespace = sum_by_namespace(self.pods.iter().map(|(pod, used)| (&*pod.namespace, *used)));
        let ephemeral = by_namespace.into_values().max().unwrap_or(0);
        let explains = |fit| total(suspects, fit) > ephemeral.max(self.starved.shortage() / 2);

        // Data within claims is expected, so it is the cause only if no pods hold a significant amount.
        explains(ClaimFit::LargerThanDisk) || (explains(ClaimFit::Within) && ephemeral < self.significant())
    }

    /// Returns the least usage that matters. The shortage alone is tiny when the threshold has just been met.
    fn significant(&self) -> u64 {
        self.starved.shortage().max(self.starved.floor()) / 2
    }

    /// Returns the volumes that account for the shortage, largest first. Those of one namespace count together,
    /// so that many small claims do not put the blame on another namespace's single one.
    fn largest<'a>(&self, suspects: &[Suspect<'a>]) -> Vec<Suspect<'a>> {
        let fits = [ClaimFit::Exceeded, ClaimFit::LargerThanDisk];
        let fit = fits.into_iter().find(|fit| total(suspects, *fit) >= self.significant());
        let fit = fit.unwrap_or(ClaimFit::Within);
        let mut eligible = Vec::from_iter(suspects.iter().filter(|it| it.fit <= fit).copied());
        eligible.sort_by_key(|it| Reverse(it.amount));

        let amounts = eligible.iter().map(|it| (&*it.measured.volume.namespace, it.amount));
        let mut namespaces = Vec::from_iter(sum_by_namespace(amounts));
        namespaces.sort_by_key(|(_, amount)| Reverse(*amount));

        let mut culprits = Vec::new();
        for (namespace, _) in namespaces {
            let own = eligible.iter().filter(|it| it.measured.volume.namespace == namespace);
            let largest = own.clone().next().map_or(0, |it| it.amount);
            culprits.extend(own.filter(|it| it.amount > largest / 10));
            if total(&culprits, ClaimFit::Within) >= self.starved.shortage() / 2 {
                break;
            }
        }
        culprits
    }

    fn describe(&self, MeasuredVolume { volume, used }: &MeasuredVolume) -> String {
        let size = |bytes: u64| quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).0;
        let unit = if used.bytes >= 10 << 30 { 1 << 30 } else { 1 << 20 };
        let mut usage = size(used.bytes.next_multiple_of(unit));
        if self.counts_inodes() {
            usage = format!("{} inodes", used.files);
        }
        format!(
            "PVC {}/{} uses {usage} and claims {}",
            volume.namespace,
            volume.claim,
            size(volume.claimed_bytes)
        )
    }

    fn node_message(&self, culprits: &[Suspect<'_>]) -> String {
        let mut named = Vec::from_iter(culprits.iter().take(MAX_NAMED).map(|it| self.describe(it.measured)));
        if culprits.len() > MAX_NAMED {
            named.push(format!("and {} more", culprits.len() - MAX_NAMED));
        }
        format!("local volumes fill the disk: {}", named.join(", "))
    }

    fn pod_message(&self, measured: &MeasuredVolume) -> String {
        let resource = if self.counts_inodes() { "inodes" } else { "space" };
        let remedy = if self.starved.is_nearly_exhausted() { "Free" } else { "Expand the claim, or free" };
        format!(
            "The node's disk is low on {resource}, and {}. Its data is kept, but no pod may write to it. \
             {remedy} {resource} on the node, or delete the claim with its pods, or the namespace.",
            self.describe(measured)
        )
    }
}

/// Sums the amounts of the volumes that are blamed no later than those of `fit`.
fn total(suspects: &[Suspect<'_>], fit: ClaimFit) -> u64 {
    suspects.iter().filter(|it| it.fit <= fit).map(|it| it.amount).sum()
}

fn sum_by_namespace<'a>(amounts: impl Iterator<Item = (&'a str, u64)>) -> BTreeMap<&'a str, u64> {
    let mut sums = BTreeMap::new();
    for (namespace, amount) in amounts {
        *sums.entry(namespace).or_default() += amount;
    }
    sums
}
