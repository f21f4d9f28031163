//! The perturbations, and their spelling in replay lines.

use std::fmt;
use std::time::Duration;

use super::lifecycle::Caches;

/// The time between a crash and the restart of the operator.
pub(super) const DOWNTIME: Duration = Duration::from_secs(1);
/// The time for which a lagging watch or API server delivers no events.
pub(super) const LAG: Duration = Duration::from_secs(10);
/// The durations of a watch outage, in seconds. The longest is below the idle timeout of kube-rs's watcher.
pub(super) const OUTAGE_SECONDS: [u64; 4] = [1, 10, 60, 240];
/// The time for which an operation keeps failing in an outage.
pub(super) const WRITE_OUTAGE: Duration = Duration::from_secs(5);
/// The time that a repeated error takes to arrive, which keeps an immediate retry from being a hot loop.
pub(super) const ERROR_DELAY: Duration = Duration::from_millis(100);
/// The step number that stands for the end of the scenario.
pub(super) const END: usize = usize::MAX;

/// A kind of perturbation. Each is something that a healthy, highly available cluster can do to an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum PerturbationKind {
    /// The operator is killed right after one of its writes is committed, and restarts a second later. It is
    /// also killed while idle, at each step of the scenario.
    Crash,
    /// A write is committed, but the operator gets a connection error instead of the response.
    LostResponse,
    /// The watches of one resource stall for ten seconds, so that its cache is stale while others are current.
    Lag,
    /// A watch breaks and expires, so that the operator lists again and never sees the states in between.
    Coalesce,
    /// The operator restarts against an API server that is behind, so that its caches go back in time. Only
    /// lists and watches with `resourceVersion=0` are affected, unless the operator has a
    /// [warm standby](super::Explorer::warm_standby).
    Rewind,
    /// A get or a list fails once with status 500.
    FailedRead,
    /// A write fails once with status 500, and has no effect.
    RefusedWrite,
    /// Another client updates an object just before a write that depends on its `resourceVersion`.
    Conflict,
    /// A write and its retries fail with status 503 for five seconds, as when a webhook is down.
    Outage,
    /// Another client annotates an object that the operator did not create, just before the operator updates it.
    /// The annotation must survive.
    Edit,
    /// A watch ends without an error, as after the server's timeout, and an event happens before it is reopened.
    Disconnect,
}

impl PerturbationKind {
    pub(super) const ALL: [Self; 11] = [
        Self::Crash,
        Self::LostResponse,
        Self::Lag,
        Self::Coalesce,
        Self::Rewind,
        Self::FailedRead,
        Self::RefusedWrite,
        Self::Conflict,
        Self::Outage,
        Self::Edit,
        Self::Disconnect,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::LostResponse => "lost",
            Self::Lag => "lag",
            Self::Coalesce => "coalesce",
            Self::Rewind => "rewind",
            Self::FailedRead => "fail",
            Self::RefusedWrite => "refuse",
            Self::Conflict => "conflict",
            Self::Outage => "outage",
            Self::Edit => "edit",
            Self::Disconnect => "disconnect",
        }
    }
}

/// Parses the name that reports use: `crash`, `lost`, `lag`, `coalesce`, `rewind`, `fail`, `refuse`,
/// `conflict`, `outage`, `edit` or `disconnect`.
impl std::str::FromStr for PerturbationKind {
    type Err = crate::Error;

    fn from_str(name: &str) -> crate::Result<Self> {
        let kind = Self::ALL.into_iter().find(|kind| kind.name() == name);
        kind.ok_or_else(|| crate::Error::Invalid(format!("unknown kind of perturbation {name:?}")))
    }
}

/// A watch event, by its position among the events that the operator received for a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EventId {
    pub(super) resource: String,
    pub(super) number: usize,
}

impl EventId {
    /// Parses `RESOURCE:NUMBER`.
    fn parse(text: &str) -> Option<Self> {
        let (resource, number) = text.split_once(':')?;
        Some(Self { resource: resource.to_owned(), number: number.parse().ok()? })
    }
}

/// A request, by its position among those of one [operation]. Unlike the position among all requests, this
/// rarely depends on timing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestId {
    pub(super) operation: String,
    pub(super) number: usize,
}

/// Returns a request without the object's name, such as `patch:pods/status`.
pub(super) fn operation(verb: &str, resource: &str, subresource: &str) -> String {
    format!("{verb}:{resource}/{subresource}").trim_end_matches('/').to_owned()
}

/// The difference between one run and the clean run. The operator's successful writes are numbered from 1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Perturbation {
    Clean,
    /// A clean run with another seed, which shows the names and fields that are random.
    Reseed(u64),
    Crash(usize),
    LostResponse(usize),
    Lag(EventId),
    Coalesce {
        event: EventId,
        seconds: u64,
    },
    /// Restarts the operator after write `at`, or else after the scenario, with the state before write `to`.
    Rewind {
        to: usize,
        at: Option<usize>,
    },
    /// Perturbs one request. Only the requests to which the kind applies are numbered.
    Request(PerturbationKind, RequestId),
    Disconnect(EventId),
    /// Kills the idle operator just before a step, or at the [`END`].
    AtStep {
        step: usize,
        fault: StepFault,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StepFault {
    /// The step waits until the operator is back.
    Restart,
    /// The step happens while the operator is down.
    Downtime,
    /// Like `Restart`, with the state before write `to`.
    Rewind { to: usize },
}

impl Perturbation {
    pub(super) fn kind(&self) -> Option<PerturbationKind> {
        match self {
            Self::Clean | Self::Reseed(_) => None,
            Self::Crash(_) => Some(PerturbationKind::Crash),
            Self::LostResponse(_) => Some(PerturbationKind::LostResponse),
            Self::Disconnect(_) => Some(PerturbationKind::Disconnect),
            Self::Lag(_) => Some(PerturbationKind::Lag),
            Self::Coalesce { .. } => Some(PerturbationKind::Coalesce),
            Self::Rewind { .. } | Self::AtStep { fault: StepFault::Rewind { .. }, .. } => {
                Some(PerturbationKind::Rewind)
            }
            Self::AtStep { .. } => Some(PerturbationKind::Crash),
            Self::Request(kind, _) => Some(*kind),
        }
    }

    /// Returns the time for which the perturbation can keep the operator from seeing or acting.
    pub(super) fn duration(&self) -> Duration {
        match self {
            Self::Rewind { .. } | Self::AtStep { fault: StepFault::Rewind { .. }, .. } => DOWNTIME + LAG,
            Self::Crash(_) | Self::Request(PerturbationKind::Crash, _) | Self::AtStep { .. } => DOWNTIME,
            Self::Request(PerturbationKind::Outage, _) => WRITE_OUTAGE,
            Self::Clean | Self::Reseed(_) | Self::LostResponse(_) | Self::Request(..) => Duration::ZERO,
            Self::Disconnect(_) => DOWNTIME,
            Self::Lag(_) => LAG,
            Self::Coalesce { seconds, .. } => Duration::from_secs(*seconds),
        }
    }

    pub(super) fn caches(&self) -> Caches {
        match self {
            Self::Rewind { .. } | Self::AtStep { fault: StepFault::Rewind { .. }, .. } => Caches::Rewound,
            Self::Lag(_)
            | Self::Disconnect(_)
            | Self::Coalesce { .. }
            | Self::Request(PerturbationKind::Outage, _)
            | Self::AtStep { fault: StepFault::Downtime, .. } => Caches::Stale,
            _ => Caches::Current,
        }
    }

    /// Returns the write before which a rewind takes its state.
    pub(super) fn rewound_write(&self) -> Option<usize> {
        match *self {
            Self::Rewind { to, .. } | Self::AtStep { fault: StepFault::Rewind { to }, .. } => Some(to),
            _ => None,
        }
    }

    /// Returns a sort key that puts the perturbation that is easiest to understand first.
    pub(super) fn size(&self) -> (Option<PerturbationKind>, u64) {
        let magnitude = match self {
            Self::Coalesce { seconds, .. } => *seconds,
            Self::Rewind { to, at } => at.unwrap_or(usize::MAX).saturating_sub(*to) as u64,
            _ => 0,
        };
        (self.kind(), magnitude)
    }

    /// Returns the smaller perturbations that may have the same effect, smallest first.
    pub(super) fn shrink(&self) -> Vec<Self> {
        let mut candidates: Vec<Self> = match *self {
            Self::Coalesce { ref event, .. } => {
                let shorter = OUTAGE_SECONDS.map(|seconds| Self::Coalesce { event: event.clone(), seconds });
                [Self::Lag(event.clone())].into_iter().chain(shorter).collect()
            }
            Self::Rewind { to, at: Some(at) } => {
                let closer =
                    [at, to.midpoint(at), at.min(to + 1)].map(|to| Self::Rewind { to, at: Some(at) });
                [Self::Crash(at)].into_iter().chain(closer).collect()
            }
            Self::Rewind { to, at: None } => vec![Self::Rewind { to: to + 1, at: None }],
            _ => Vec::new(),
        };
        candidates.retain(|candidate| candidate.size() < self.size());
        candidates.dedup();
        candidates
    }

    /// Parses the output of `Display`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(match text.split_once('@').unwrap_or((text, "")) {
            ("clean", "") => Self::Clean,
            ("seed", seed) => Self::Reseed(seed.parse().ok()?),
            ("crash", "end") => Self::AtStep { step: END, fault: StepFault::Restart },
            (kind, place) if place.starts_with("before:") || place.starts_with("during:") => {
                Self::parse_at_step(kind, place)?
            }
            (kind @ ("crash" | "lost" | "fail" | "refuse" | "conflict" | "outage" | "edit"), id)
                if id.contains(':') =>
            {
                let (operation, number) = id.rsplit_once(':')?;
                let request = RequestId { operation: operation.to_owned(), number: number.parse().ok()? };
                Self::Request(kind.parse().ok()?, request)
            }
            ("crash", write) => Self::Crash(write.parse().ok()?),
            ("lost", write) => Self::LostResponse(write.parse().ok()?),
            ("disconnect", id) => Self::Disconnect(EventId::parse(id)?),
            ("lag", id) => Self::Lag(EventId::parse(id)?),
            ("coalesce", outage) => {
                let (id, seconds) = outage.strip_suffix('s')?.split_once('+')?;
                Self::Coalesce { event: EventId::parse(id)?, seconds: seconds.parse().ok()? }
            }
            ("rewind", writes) => {
                let (at, to) = writes.split_once("..")?;
                let at = if at == "end" { None } else { Some(at.parse().ok()?) };
                Self::Rewind { to: to.parse().ok()?, at }
            }
            _ => return None,
        })
    }

    fn parse_at_step(kind: &str, place: &str) -> Option<Self> {
        let (time, numbers) = place.split_once(':')?;
        let (step, fault) = match (kind, time, numbers.split_once("..")) {
            ("crash", "before", None) => (numbers, StepFault::Restart),
            ("crash", "during", None) => (numbers, StepFault::Downtime),
            ("rewind", "before", Some((step, to))) => (step, StepFault::Rewind { to: to.parse().ok()? }),
            _ => return None,
        };
        Some(Self::AtStep { step: step.parse().ok()?, fault })
    }
}

impl fmt::Display for Perturbation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clean => write!(f, "clean"),
            Self::Reseed(seed) => write!(f, "seed@{seed}"),
            Self::Crash(write) => write!(f, "crash@{write}"),
            Self::LostResponse(write) => write!(f, "lost@{write}"),
            Self::Disconnect(event) => write!(f, "disconnect@{}:{}", event.resource, event.number),
            Self::Lag(event) => write!(f, "lag@{}:{}", event.resource, event.number),
            Self::Coalesce { event, seconds } => {
                write!(f, "coalesce@{}:{}+{seconds}s", event.resource, event.number)
            }
            Self::Rewind { to, at: Some(at) } => write!(f, "rewind@{at}..{to}"),
            Self::Rewind { to, at: None } => write!(f, "rewind@end..{to}"),
            Self::Request(kind, id) => write!(f, "{}@{}:{}", kind.name(), id.operation, id.number),
            Self::AtStep { step: END, fault: StepFault::Restart } => write!(f, "crash@end"),
            Self::AtStep { step, fault: StepFault::Restart } => write!(f, "crash@before:{step}"),
            Self::AtStep { step, fault: StepFault::Downtime } => write!(f, "crash@during:{step}"),
            Self::AtStep { step, fault: StepFault::Rewind { to } } => write!(f, "rewind@before:{step}..{to}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_lines_round_trip() {
        let lines =
            "clean seed@9 crash@7 lost@1 lag@jobs.batch:3 coalesce@pods:2+60s rewind@9..4 rewind@end..4";
        let requests =
            "fail@get:secrets:2 crash@patch:jobs.batch/status:1 outage@create:pods:1 edit@update:pods:2";
        let steps = "crash@end crash@before:3 crash@during:3 rewind@before:3..9 disconnect@pods:2";
        for line in [lines, requests, steps].into_iter().flat_map(|lines| lines.split(' ')) {
            assert_eq!(Perturbation::parse(line).unwrap().to_string(), line);
        }
        for line in ["", "crash", "crash@x", "clean@1", "lag@pods", "coalesce@pods:2", "rewind@4", "stall@1"]
        {
            assert_eq!(Perturbation::parse(line), None, "{line}");
        }
    }

    #[test]
    fn shrink_offers_only_smaller_perturbations() {
        for (line, expected) in [
            ("crash@3", ""),
            ("coalesce@pods:2+60s", "lag@pods:2 coalesce@pods:2+1s coalesce@pods:2+10s"),
            ("rewind@9..1", "crash@9 rewind@9..9 rewind@9..5 rewind@9..2"),
            ("rewind@9..9", "crash@9"),
            ("rewind@end..4", "rewind@end..5"),
        ] {
            let smaller = Perturbation::parse(line).unwrap().shrink();
            assert_eq!(Vec::from_iter(smaller.iter().map(ToString::to_string)).join(" "), expected);
        }
    }
}
