//! The leader's read lease: the time during which it may serve linearizable reads without contacting a quorum.
//!
//! A member that acknowledges a heartbeat does not vote for another candidate for the minimum election
//! timeout. So once a quorum has acknowledged heartbeats sent at some instant, no other leader can exist
//! until that timeout after the instant, and the leader's own state is the newest. This holds only if:
//! - members withhold their votes for that long, whatever messages they receive, and also after a restart,
//!   since acknowledgements are not persisted;
//! - the leader has not started a leadership transfer, whose target gets votes immediately;
//! - the set of voters has not changed;
//! - the lease is shorter than the followers' timeout, since their clocks may run faster and they count in
//!   whole ticks.

use std::time::Duration;

use tokio::time::Instant;

use super::{RaftConfig, ReadMode};

/// A member's read lease state: the lease that it holds as leader, and the time for which it withholds its
/// vote as follower.
#[derive(Debug)]
pub(super) struct ReadLease {
    /// The lease duration, or `None` if lease reads are disabled.
    duration: Option<Duration>,
    /// The term and expiry time of the lease currently held.
    held: Option<(u64, Instant)>,
    /// The first ReadIndex round that may renew the lease.
    first_valid_round: u64,
    /// The latest term in which this member started a leadership transfer.
    transfer_term: u64,
    /// Remaining ticks during which this member must not vote.
    no_vote_ticks: usize,
    election_ticks: usize,
}

impl ReadLease {
    /// Creates the state at startup. A restarted member withholds its vote, because it may have just
    /// acknowledged a heartbeat.
    pub(super) fn new(config: &RaftConfig, fresh: bool) -> Self {
        let duration = match config.reads {
            ReadMode::Quorum => None,
            ReadMode::Lease { drift_percent } => Some(lease_duration(config, drift_percent)),
        };
        let mut lease = Self {
            duration,
            held: None,
            first_valid_round: 0,
            transfer_term: 0,
            no_vote_ticks: 0,
            election_ticks: config.election_ticks,
        };
        if !fresh {
            lease.heard_from_leader();
        }
        lease
    }

    /// Records a message from the leader, which restarts the period during which this member withholds its vote.
    pub(super) fn heard_from_leader(&mut self) {
        self.no_vote_ticks = if self.duration.is_some() { self.election_ticks } else { 0 };
    }

    pub(super) fn tick(&mut self) {
        self.no_vote_ticks = self.no_vote_ticks.saturating_sub(1);
    }

    /// Returns whether this member must not vote yet.
    pub(super) fn is_withholding_vote(&self) -> bool {
        self.no_vote_ticks > 0
    }

    /// Drops the lease. Only ReadIndex rounds after `last_round` may renew it.
    pub(super) fn invalidate(&mut self, last_round: u64) {
        self.held = None;
        self.first_valid_round = last_round + 1;
    }

    /// Drops the lease for the rest of `term`, because the target of a leadership transfer may take over at
    /// any time.
    pub(super) fn begin_transfer(&mut self, term: u64) {
        self.held = None;
        self.transfer_term = self.transfer_term.max(term);
    }

    /// Renews the lease after a quorum has acknowledged a ReadIndex round that started at `since`.
    pub(super) fn renew(&mut self, term: u64, round: u64, since: Instant) {
        if let Some(duration) = self.duration
            && round >= self.first_valid_round
            && term > self.transfer_term
        {
            let until = since + duration;
            if self.held.is_none_or(|(held_term, held_until)| held_term != term || held_until < until) {
                self.held = Some((term, until));
            }
        }
    }

    /// Returns whether the leader of `term` holds an unexpired lease.
    pub(super) fn is_valid(&self, term: u64, now: Instant) -> bool {
        self.held.is_some_and(|(held_term, until)| held_term == term && now < until)
    }

    /// Returns whether at least half of the lease has elapsed, or none is held.
    pub(super) fn needs_renewal(&self, now: Instant) -> bool {
        let half = self.duration.unwrap_or_default() / 2;
        self.held.is_none_or(|(_, until)| now + half >= until)
    }

    /// Injects a bug: makes the lease unsafely long.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn lengthen(&mut self) {
        self.duration = self.duration.map(|duration| duration * 3);
    }
}

/// Returns the minimum election timeout as measured by the fastest allowed clock. One tick is subtracted,
/// because a tick may fire right after a heartbeat is acknowledged.
fn lease_duration(config: &RaftConfig, drift_percent: u32) -> Duration {
    let ticks = u32::try_from(config.election_ticks).unwrap_or(u32::MAX).saturating_sub(1);
    let by_own_clock = config.tick.saturating_mul(ticks);
    by_own_clock.saturating_mul(100) / drift_percent.saturating_add(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(reads: ReadMode) -> RaftConfig {
        RaftConfig { reads, ..RaftConfig::single() }
    }

    #[test]
    fn read_lease_is_shorter_than_election_timeout() {
        let duration = |drift_percent| lease_duration(&config(ReadMode::Quorum), drift_percent);
        assert_eq!(duration(0), Duration::from_millis(900));
        assert_eq!(duration(25), Duration::from_millis(720));
    }

    #[test]
    fn read_lease_ends_on_expiry_term_change_or_transfer() {
        let now = Instant::now();
        let at = |ms| now + Duration::from_millis(ms);
        let mut lease = ReadLease::new(&config(ReadMode::Lease { drift_percent: 0 }), true);
        assert!(!lease.is_valid(1, now));
        lease.renew(1, 1, now);
        assert!(lease.is_valid(1, at(899)) && !lease.is_valid(1, at(900)) && !lease.is_valid(2, now));
        assert!(!lease.needs_renewal(at(449)) && lease.needs_renewal(at(450)));
        lease.invalidate(3);
        lease.renew(1, 3, at(10));
        assert!(!lease.is_valid(1, at(11)), "a round that began before it was given up");
        lease.renew(1, 4, at(10));
        assert!(lease.is_valid(1, at(11)));
        lease.begin_transfer(1);
        lease.renew(1, 5, at(20));
        assert!(!lease.is_valid(1, at(21)), "another was asked to lead");
        lease.renew(2, 6, at(20));
        assert!(lease.is_valid(2, at(21)));
    }

    #[test]
    fn votes_are_withheld_only_in_lease_read_mode() {
        let mut lease = ReadLease::new(&config(ReadMode::Lease { drift_percent: 0 }), false);
        for _ in 0..10 {
            assert!(lease.is_withholding_vote());
            lease.tick();
        }
        assert!(!lease.is_withholding_vote());
        let mut without = ReadLease::new(&config(ReadMode::Quorum), false);
        without.heard_from_leader();
        without.renew(1, 1, Instant::now());
        assert!(!without.is_withholding_vote() && !without.is_valid(1, Instant::now()));
    }
}
