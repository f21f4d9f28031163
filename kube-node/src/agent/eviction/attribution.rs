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
    pod::{
        quantity,
        uid::{PodUid, PodUidSet},
    },
    seam::PodRef,
    storage::volumes::{StoppedVolume, VolumeShortage},
};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// A claim has no number of inodes. It gets one for this many bytes, as an ext4 of its size would.
const BYTES_PER_INODE: u64 = 16 << 10;
/// Growth below these amounts is that of ordinary logs and restarts.
const MIN_GROWTH_BYTES: u64 = 2 * MIB;
const MIN_GROWTH_INODES: u64 = 64;
/// A volume that is this many times smaller than the largest of its namespace is not blamed along with it.
const NEGLIGIBLE_RATIO: u64 = 10;
/// The most volumes that the Node's condition names.
const MAX_NAMED: usize = 3;
/// From this usage on, messages round it up to whole GiB instead of MiB.
const ROUND_TO_GIB_FROM: u64 = 10 * GIB;

/// The users of the starved disk. Amounts are in bytes or inodes, like the starved resource.
#[derive(Debug)]
pub(super) struct DiskUsers<'a> {
    pub(super) starved: StarvedResource,
    pub(super) volumes: &'a [MeasuredVolume],
    /// Each pod's ephemeral storage.
    pub(super) pods: Vec<(PodRef, u64)>,
    pub(super) images: u64,
}

/// The usage when volumes first explained the pressure, by PV name and by pod.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    volumes: BTreeMap<String, u64>,
    pods: BTreeMap<PodUid, u64>,
}

/// How a volume relates to its claim, in the order in which volumes are blamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ClaimFit {
    Exceeded,
    /// The claim is larger than the whole disk, so it says nothing about what the volume needs.
    LargerThanDisk,
    Within,
}

/// A volume's usage of the starved resource, compared with its claim.
#[derive(Debug, Clone, Copy)]
struct VolumeShare<'a> {
    measured: &'a MeasuredVolume,
    fit: ClaimFit,
    used: u64,
    /// The usage beyond the claim, or all usage if there is none beyond it.
    amount: u64,
}

impl<'a> VolumeShare<'a> {
    fn name(&self) -> &'a str {
        &self.measured.volume.name
    }

    fn namespace(&self) -> &'a str {
        &self.measured.volume.namespace
    }
}

impl DiskUsers<'_> {
    /// Returns the current usage, against which later growth is measured.
    pub(super) fn baseline(&self) -> Baseline {
        Baseline {
            volumes: self.shares().iter().map(|share| (share.name().to_owned(), share.used)).collect(),
            pods: self.pods.iter().map(|(pod, used)| (PodUid::from(pod.uid.as_str()), *used)).collect(),
        }
    }

    /// Returns the consequences if volumes explain the pressure, and `None` if something else does.
    pub(super) fn attribute(&self, baseline: &Baseline) -> Option<VolumeShortage> {
        let shares = self.shares();
        if !self.is_explained_by(&shares) {
            return None;
        }

        let mut blamed = self.largest(&shares);
        // Data within claims is expected, so unused images must make room for it.
        let spares_images = total_up_to(&blamed, ClaimFit::LargerThanDisk) > self.images;

        // A smaller volume is blamed too if it takes the room that the largest ones have left.
        for share in &shares {
            let is_blamed = blamed.iter().any(|other| other.name() == share.name());
            if !is_blamed && self.has_grown(share.used, baseline.volumes.get(share.name())) {
                blamed.push(*share);
            }
        }

        let mut stopped = Vec::new();
        for share in &blamed {
            if share.fit == ClaimFit::Exceeded || self.starved.is_nearly_exhausted() {
                let message = self.pod_message(share.measured);
                stopped.push(StoppedVolume { volume: share.measured.volume.clone(), message });
            }
        }
        Some(VolumeShortage { message: self.node_message(&blamed), stopped, spares_images })
    }

    /// Returns the pods whose ephemeral storage is taking the room that the volumes have left.
    pub(super) fn grown_pods(&self, baseline: &Baseline) -> PodUidSet {
        self.pods
            .iter()
            .filter(|(pod, used)| self.has_grown(*used, baseline.pods.get(pod.uid.as_str())))
            .map(|(pod, _)| PodUid::from(pod.uid.as_str()))
            .collect()
    }

    /// Returns whether a user has taken more since the baseline than is still available.
    fn has_grown(&self, used: u64, before: Option<&u64>) -> bool {
        let ordinary = if self.counts_inodes() { MIN_GROWTH_INODES } else { MIN_GROWTH_BYTES };
        let growth = used.saturating_sub(before.copied().unwrap_or(0));
        growth > self.starved.threshold.available.max(ordinary)
    }

    fn counts_inodes(&self) -> bool {
        self.starved.resource == EvictionResource::Inodes
    }

    fn shares(&self) -> Vec<VolumeShare<'_>> {
        let mut shares = Vec::new();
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
            shares.push(VolumeShare { measured, fit, used, amount });
        }
        shares
    }

    /// Returns whether the volumes account for the shortage, and for more than the pods of any one namespace.
    fn is_explained_by(&self, shares: &[VolumeShare<'_>]) -> bool {
        let by_namespace =
            sum_by_namespace(self.pods.iter().map(|(pod, used)| (pod.namespace.as_str(), *used)));
        let ephemeral = by_namespace.into_values().max().unwrap_or(0);

        let needed = ephemeral.max(self.amount_to_explain());
        if total_up_to(shares, ClaimFit::LargerThanDisk) > needed {
            return true;
        }

        // Data within claims is expected, so it is the cause only if no pods hold a significant amount.
        total(shares) > needed && ephemeral < self.significant()
    }

    /// Returns the usage that accounts for the shortage. Half of it is enough, because the disk and its users are
    /// not measured at the same moment.
    fn amount_to_explain(&self) -> u64 {
        self.starved.shortage() / 2
    }

    /// Returns the least usage that matters. The shortage alone is tiny when the threshold has just been met.
    fn significant(&self) -> u64 {
        self.starved.shortage().max(self.starved.floor()) / 2
    }

    /// Returns the first kind of fit whose volumes, together with those blamed before them, use a significant amount.
    fn last_blamed_fit(&self, shares: &[VolumeShare<'_>]) -> ClaimFit {
        if total_up_to(shares, ClaimFit::Exceeded) >= self.significant() {
            ClaimFit::Exceeded
        } else if total_up_to(shares, ClaimFit::LargerThanDisk) >= self.significant() {
            ClaimFit::LargerThanDisk
        } else {
            ClaimFit::Within
        }
    }

    /// Returns the volumes that account for the shortage, largest first.
    fn largest<'a>(&self, shares: &[VolumeShare<'a>]) -> Vec<VolumeShare<'a>> {
        let last_fit = self.last_blamed_fit(shares);
        let mut eligible: Vec<_> = shares.iter().copied().filter(|share| share.fit <= last_fit).collect();
        eligible.sort_by_key(|share| Reverse(share.amount));

        // The volumes of one namespace count together, so that many small claims do not put the blame on another
        // namespace's single one.
        let sums = sum_by_namespace(eligible.iter().map(|share| (share.namespace(), share.amount)));
        let mut namespaces: Vec<_> = sums.into_iter().collect();
        namespaces.sort_by_key(|(_, amount)| Reverse(*amount));

        let mut blamed = Vec::new();
        for (namespace, _) in namespaces {
            let own: Vec<_> =
                eligible.iter().copied().filter(|share| share.namespace() == namespace).collect();
            let largest = own.first().map_or(0, |share| share.amount);
            blamed.extend(own.into_iter().filter(|share| share.amount > largest / NEGLIGIBLE_RATIO));

            if total(&blamed) >= self.amount_to_explain() {
                break;
            }
        }
        blamed
    }

    fn describe(&self, measured: &MeasuredVolume) -> String {
        let MeasuredVolume { volume, used } = measured;
        let usage = if self.counts_inodes() {
            format!("{} inodes", used.files)
        } else {
            let unit = if used.bytes >= ROUND_TO_GIB_FROM { GIB } else { MIB };
            format_bytes(used.bytes.next_multiple_of(unit))
        };

        let claimed = format_bytes(volume.claimed_bytes);
        format!("PVC {}/{} uses {usage} and claims {claimed}", volume.namespace, volume.claim)
    }

    fn node_message(&self, blamed: &[VolumeShare<'_>]) -> String {
        let mut named: Vec<String> =
            blamed.iter().take(MAX_NAMED).map(|share| self.describe(share.measured)).collect();
        if blamed.len() > MAX_NAMED {
            named.push(format!("and {} more", blamed.len() - MAX_NAMED));
        }
        format!("local volumes fill the disk: {}", named.join(", "))
    }

    fn pod_message(&self, measured: &MeasuredVolume) -> String {
        let resource = if self.counts_inodes() { "inodes" } else { "space" };
        // On a nearly exhausted disk, even a volume within its claim is stopped.
        let remedy = if self.starved.is_nearly_exhausted() { "Free" } else { "Expand the claim, or free" };
        format!(
            "The node's disk is low on {resource}, and {}. Its data is kept, but no pod may write to it. \
             {remedy} {resource} on the node, or delete the claim with its pods, or the namespace.",
            self.describe(measured)
        )
    }
}

fn total(shares: &[VolumeShare<'_>]) -> u64 {
    shares.iter().map(|share| share.amount).sum()
}

/// Sums the amounts of the volumes that are blamed no later than those of `fit`.
fn total_up_to(shares: &[VolumeShare<'_>], fit: ClaimFit) -> u64 {
    shares.iter().filter(|share| share.fit <= fit).map(|share| share.amount).sum()
}

fn sum_by_namespace<'a>(amounts: impl Iterator<Item = (&'a str, u64)>) -> BTreeMap<&'a str, u64> {
    let mut sums = BTreeMap::new();
    for (namespace, amount) in amounts {
        *sums.entry(namespace).or_default() += amount;
    }
    sums
}

fn format_bytes(bytes: u64) -> String {
    quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).0
}
