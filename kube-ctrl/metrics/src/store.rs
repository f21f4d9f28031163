//! Stores the last two samples of each node and container, and computes the usage between them.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};

use crate::text::{MetricsBatch, MetricsPoint, PodKey};

/// The minimum container age, in milliseconds, for computing usage from one sample. A younger container's
/// usage is not representative.
const MIN_CONTAINER_AGE_MILLIS: i64 = 10_000;

/// The latest sample of a node or container, and an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SamplePair {
    last: MetricsPoint,
    previous: Option<MetricsPoint>,
}

/// The CPU and memory usage of a node or container over a time window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResourceUsage {
    pub(crate) window: Window,
    /// CPU usage in nanocores.
    pub(crate) cpu: u64,
    /// The memory working set in bytes.
    pub(crate) memory: u64,
}

/// The time between two samples. Windows are ordered by their end, then by their length.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Window {
    /// Milliseconds since the Unix epoch, as the kubelet reported them.
    end_millis: i64,
    length_millis: i64,
}

impl Window {
    /// Returns the time of the later sample, or the Unix epoch if the kubelet reported one out of range.
    pub(crate) fn end(self) -> Timestamp {
        Timestamp::from_millisecond(self.end_millis).unwrap_or_default()
    }

    pub(crate) fn length(self) -> SignedDuration {
        SignedDuration::from_millis(self.length_millis)
    }
}

impl SamplePair {
    /// Pairs a new sample with the most recent stored sample that is older.
    fn with_sample(stored: Option<&Self>, last: MetricsPoint) -> Self {
        // A kubelet may report the same sample twice.
        let previous = match stored {
            Some(stored) if stored.last.at < last.at => Some(stored.last),
            Some(stored) => stored.previous.filter(|previous| previous.at < last.at),
            None => None,
        };
        Self { last, previous }
    }

    /// Pairs a container's new sample, discarding samples from before a restart. A newly started container is
    /// paired with zero CPU usage at its start time.
    fn with_container_sample(stored: Option<&Self>, last: MetricsPoint, resolution: i64) -> Self {
        let age = last.at - last.start;
        if last.start > 0 && (MIN_CONTAINER_AGE_MILLIS..resolution).contains(&age) {
            let start = MetricsPoint { at: last.start, cpu_nanos: 0, ..last };
            return Self { last, previous: Some(start) };
        }
        Self::with_sample(stored.filter(|stored| last.start < stored.last.at), last)
    }

    fn usage(&self) -> Option<ResourceUsage> {
        let last = self.last;
        let before = self.previous?;

        // The counter starts again at a restart.
        let length_millis = last.at - before.at;
        if length_millis <= 0 || last.start < before.start {
            return None;
        }
        let used = last.cpu_nanos.checked_sub(before.cpu_nanos)?;

        // A nanocore is one nanosecond of CPU time per second.
        let cpu = u128::from(used) * 1000 / u128::from(length_millis.unsigned_abs());
        let window = Window { end_millis: last.at, length_millis };
        Some(ResourceUsage { window, cpu: u64::try_from(cpu).ok()?, memory: last.memory })
    }
}

/// The latest samples from one kubelet.
#[derive(Debug, Default)]
struct NodeSamples {
    node: Option<SamplePair>,
    pods: HashMap<PodKey, Vec<(Box<str>, SamplePair)>>,
}

impl NodeSamples {
    fn with_batch(stored: Option<&Self>, batch: MetricsBatch, resolution: i64) -> Self {
        let stored_node = stored.and_then(|stored| stored.node.as_ref());
        let node = batch.node.map(|last| SamplePair::with_sample(stored_node, last));

        let mut pods = HashMap::with_capacity(batch.pods.len());
        for (pod, containers) in batch.pods {
            let stored_pairs = stored.and_then(|stored| stored.pods.get(&pod)).map_or(&[][..], Vec::as_slice);

            let mut pairs = Vec::with_capacity(containers.len());
            for (container, last) in containers {
                let before = stored_pairs.iter().find(|(name, _)| **name == *container).map(|(_, pair)| pair);
                pairs.push((container.into(), SamplePair::with_container_sample(before, last, resolution)));
            }
            pods.insert(pod, pairs);
        }
        Self { node, pods }
    }
}

/// The latest samples from all kubelets, by node name.
#[derive(Debug, Default)]
pub(crate) struct MetricsStore(HashMap<String, NodeSamples>);

impl MetricsStore {
    /// Stores the results of a scrape. Nodes without a result are dropped.
    pub(crate) fn update(&mut self, batches: Vec<(String, MetricsBatch)>, resolution: i64) {
        let next = batches.into_iter().map(|(name, batch)| {
            let node = NodeSamples::with_batch(self.0.get(&name), batch, resolution);
            (name, node)
        });
        self.0 = next.collect();
    }

    /// Whether any node has only one sample so far.
    pub(crate) fn has_new_node(&self) -> bool {
        self.0.values().any(|node| node.node.is_some_and(|own| own.previous.is_none()))
    }

    pub(crate) fn node(&self, name: &str) -> Option<ResourceUsage> {
        self.0.get(name)?.node?.usage()
    }

    /// Returns the usage of a pod's containers, if its node has two samples for each container.
    pub(crate) fn pod(&self, node: &str, name: &PodKey) -> Option<Vec<(&str, ResourceUsage)>> {
        let containers = self.0.get(node)?.pods.get(name)?;
        if containers.iter().any(|(_, pair)| pair.previous.is_none()) {
            return None;
        }

        let usage: Vec<_> =
            containers.iter().filter_map(|(name, pair)| Some((&**name, pair.usage()?))).collect();
        if usage.is_empty() { None } else { Some(usage) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn point(start: i64, at: i64, cpu_millis: u64) -> MetricsPoint {
        MetricsPoint { start: start * 1000, at: at * 1000, cpu_nanos: cpu_millis * 1_000_000, memory: 5 }
    }

    /// A test case: its name, the samples, and the expected usage.
    type UsageTestCase<'a> = (&'a str, &'a [MetricsPoint], Option<(u64, i64)>);

    /// Returns a container's CPU usage in millicores after these samples, and the window in seconds.
    fn usage(points: &[MetricsPoint]) -> Option<(u64, i64)> {
        let mut store = MetricsStore::default();
        let pod: PodKey = ("shop".into(), "web".into());
        for point in points {
            let containers = BTreeMap::from([("c".to_owned(), *point)]);
            let batch = MetricsBatch { node: None, pods: HashMap::from([(pod.clone(), containers)]) };
            store.update(vec![("n1".into(), batch)], 15_000);
        }
        assert_eq!(store.pod("n2", &pod), None, "another node knows nothing of it");
        store.pod("n1", &pod).map(|usage| (usage[0].1.cpu / 1_000_000, usage[0].1.window.length().as_secs()))
    }

    #[test]
    fn container_usage_is_rate_between_two_samples() {
        let cases: [UsageTestCase<'_>; 8] = [
            ("seen once", &[point(1, 100, 500)], None),
            ("seen twice", &[point(1, 100, 500), point(1, 115, 2000)], Some((100, 15))),
            ("the same measurement again", &[point(1, 100, 500), point(1, 100, 500)], None),
            (
                "and after two",
                &[point(1, 100, 500), point(1, 115, 2000), point(1, 115, 2000)],
                Some((100, 15)),
            ),
            ("just started", &[point(95, 100, 500)], None),
            ("started 10 s ago", &[point(90, 100, 500)], Some((50, 10))),
            ("started again since", &[point(1, 100, 500), point(101, 110, 2000)], None),
            ("used less than before", &[point(1, 100, 500), point(1, 115, 400)], None),
        ];
        for (name, points, expected) in cases {
            assert_eq!(usage(points), expected, "{name}");
        }
    }

    #[test]
    fn node_missing_from_scrape_loses_its_samples() {
        let mut store = MetricsStore::default();
        let scrape = |store: &mut MetricsStore, second: i64| {
            let batch =
                MetricsBatch { node: Some(point(0, second, second as u64 * 100)), pods: HashMap::new() };
            store.update(vec![("n1".into(), batch)], 15_000);
        };
        scrape(&mut store, 10);
        assert!(store.has_new_node() && store.node("n1").is_none());
        scrape(&mut store, 12);
        let window = Window { end_millis: 12_000, length_millis: 2000 };
        let expected = ResourceUsage { window, cpu: 100_000_000, memory: 5 };
        assert_eq!((store.has_new_node(), store.node("n1")), (false, Some(expected)));
        store.update(Vec::new(), 15_000);
        assert_eq!(store.node("n1"), None);
        scrape(&mut store, 42);
        assert_eq!(store.node("n1"), None, "it begins anew");
    }
}
