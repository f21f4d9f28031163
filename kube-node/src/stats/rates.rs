//! CPU usage rates.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};

use super::summary::{Cpu, Summary, Used};

/// What a rate is worked out over at least, once there has been so much time; upstream's.
const WINDOW: SignedDuration = SignedDuration::from_secs(10);
/// Over less, the first rate would be chance.
const SHORTEST: SignedDuration = SignedDuration::from_secs(1);

/// The CPU time of something at an earlier moment, and how fast it has grown since or before.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Known {
    at: Timestamp,
    nanos: u64,
    rate: Option<u64>,
}

/// What is remembered from one look to the next: of everything that was there in the last one.
#[derive(Debug, Default)]
pub(super) struct Rates(HashMap<String, Known>);

impl Rates {
    /// Sets the rates in a summary. Containers and pods used nothing before they started, so that their first rate is that since then.
    pub(super) fn fill(&mut self, summary: &mut Summary) {
        let mut before = std::mem::take(&mut self.0);
        let mut fill = |key: &str, start: Option<Timestamp>, used: &mut Used| {
            let Some(cpu) = &mut used.cpu else { return };
            let known = Known::next(before.remove(key), start, cpu);
            cpu.usage_nano_cores = known.rate;
            self.0.insert(key.to_owned(), known);
        };
        fill("", None, &mut summary.node.used);
        for system in &mut summary.node.system_containers {
            fill(&system.name, None, &mut system.used);
        }
        for pod in &mut summary.pods {
            fill(&pod.pod_ref.uid, Some(pod.start_time), &mut pod.used);
            for container in &mut pod.containers {
                fill(&container.id, Some(container.start_time), &mut container.used);
            }
        }
    }
}

impl Known {
    fn next(before: Option<Self>, start: Option<Timestamp>, cpu: &Cpu) -> Self {
        let (at, nanos) = (cpu.time, cpu.usage_core_nano_seconds);
        let first = || match start {
            Some(start) if start < at => Self { at: start, nanos: 0, rate: None },
            _ => Self { at, nanos, rate: None },
        };
        // Somebody who has looked later was faster.
        if let Some(newer) = before.filter(|known| known.at > at && known.nanos >= nanos) {
            return newer;
        }
        // Time that has become less is that of something else.
        let known = before.filter(|known| known.nanos <= nanos && known.at <= at).unwrap_or_else(first);
        let passed = at.duration_since(known.at);
        if passed < SHORTEST || (passed < WINDOW && known.rate.is_some()) {
            return known;
        }
        let rate = u128::from(nanos - known.nanos) * 1_000_000_000 / passed.as_nanos().unsigned_abs().max(1);
        let rate = Some(u64::try_from(rate).unwrap_or(u64::MAX));
        if passed < WINDOW { Self { rate, ..known } } else { Self { at, nanos, rate } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// The rates in thousandths of a core after looks at these seconds with this much CPU time in milliseconds.
    fn rates(start: Option<i64>, looks: &[(i64, u64)]) -> Vec<Option<u64>> {
        let at = |second| Timestamp::from_second(1000 + second).unwrap();
        let (mut known, mut rates) = (None, Vec::new());
        for (second, millis) in looks {
            let cpu =
                Cpu { time: at(*second), usage_core_nano_seconds: millis * SECOND / 1000, ..Cpu::default() };
            let next = Known::next(known, start.map(at), &cpu);
            rates.push(next.rate.map(|rate| rate / 1_000_000));
            known = Some(next);
        }
        rates
    }

    #[test]
    fn a_rate_is_that_of_the_last_whole_window() {
        let looks = [(0, 1000), (5, 2000), (8, 9000), (10, 3000), (15, 9000), (20, 8000), (25, 1000)];
        // The third and fifth come too early to tell anything new; time that falls is a new beginning.
        let expected = [None, Some(200), Some(200), Some(200), Some(200), Some(500), None];
        assert_eq!(rates(None, &looks), expected);
        assert_eq!(rates(None, &[(0, 0), (10, 1000), (30, 5000)]), [None, Some(100), Some(200)]);
        let late = [(0, 0), (20, 2000), (10, 500), (30, 4000)];
        assert_eq!(rates(None, &late), [None, Some(100), Some(100), Some(200)]);
    }

    #[test]
    fn what_has_just_started_has_used_all_of_it_since() {
        assert_eq!(rates(Some(0), &[(4, 2000), (6, 9000), (10, 4000)]), [Some(500), Some(500), Some(400)]);
        assert_eq!(rates(Some(0), &[(0, 10)]), [None]);
    }
}
