//! Lock and election scenarios for the differential tests. In each, two clients contend for one name and both
//! release it.

use std::time::Duration;

use test_support::Deadline;
use tokio::task::JoinHandle;

use super::server_client::{NormalizedResponse, NormalizingEtcdClient, answer, header};
use kube_store::internal::wire::etcdserverpb as pb;
use kube_store::internal::wire::{v3electionpb as election, v3lockpb as lock};

/// The leases of the two contending clients. They need not exist, and may be the same.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockContentionScenario {
    pub(super) first: i64,
    pub(super) second: i64,
    pub(super) kind: LockOrElection,
}

/// The etcd service on which the clients contend.
#[derive(Debug, Clone, Copy)]
pub(super) enum LockOrElection {
    Lock,
    Election,
}

const NAME: &str = "queue";
/// The range of the keys that clients waiting for the lock or election create. The range end has `0`, the
/// byte after the slash.
const PREFIX: (&str, &str) = ("queue/", "queue0");

fn key(lease: i64) -> String {
    format!("{}{lease:x}", PREFIX.0)
}

/// Combines the outcomes of a scenario's steps. Drops error codes, since etcd uses the same one for all of them.
fn combine(steps: Vec<NormalizedResponse>) -> NormalizedResponse {
    let revision = steps.iter().filter_map(|step| step.revision).max();
    let line = |step: &NormalizedResponse| match &step.result {
        Ok(text) => text.clone(),
        Err(error) => error.split_once(": ").unwrap().1.to_owned(),
    };
    let lines: Vec<_> = steps.iter().map(line).collect();
    NormalizedResponse { revision, result: Ok(lines.join("\n  ")) }
}

impl NormalizingEtcdClient {
    pub(super) async fn contend(&mut self, contention: LockContentionScenario) -> NormalizedResponse {
        match contention.kind {
            LockOrElection::Lock => self.contend_for_lock(contention).await,
            LockOrElection::Election => self.contend_for_leadership(contention).await,
        }
    }

    async fn contend_for_lock(
        &mut self,
        LockContentionScenario { first, second, .. }: LockContentionScenario,
    ) -> NormalizedResponse {
        let request = |lease| lock::LockRequest { name: NAME.into(), lease };
        let mut steps = vec![answer(self.lock.lock(request(first)).await, |m| header(&mut m.header))];
        let mut other = self.lock.clone();
        let waiting =
            tokio::spawn(async move { answer(other.lock(request(second)).await, |m| header(&mut m.header)) });
        self.wait_for_contenders(&waiting).await;
        steps.push(self.unlock(first).await);
        steps.push(waiting.await.unwrap());
        steps.push(self.unlock(second).await);
        combine(steps)
    }

    async fn unlock(&mut self, lease: i64) -> NormalizedResponse {
        let request = lock::UnlockRequest { key: key(lease).into() };
        answer(self.lock.unlock(request).await, |m| header(&mut m.header))
    }

    async fn contend_for_leadership(
        &mut self,
        LockContentionScenario { first, second, .. }: LockContentionScenario,
    ) -> NormalizedResponse {
        let request = |lease, value: &'static str| election::CampaignRequest {
            name: NAME.into(),
            lease,
            value: value.into(),
        };
        let mut steps = vec![self.leader().await];
        let mut one = None;
        let mut two = None;
        let elected = self.election.campaign(request(first, "one")).await;
        steps.push(answer(elected, |m| {
            one = m.leader.clone();
            header(&mut m.header)
        }));
        if one.is_some() {
            steps.push(self.proclaim(one.clone()).await);
            steps.push(self.leader().await);
            steps.push(self.observe().await);
        }
        let mut other = self.election.clone();
        let waiting = tokio::spawn(async move { other.campaign(request(second, "three")).await });
        self.wait_for_contenders(&waiting).await;
        steps.push(self.resign(one.clone()).await);
        steps.push(answer(waiting.await.unwrap(), |m| {
            two = m.leader.clone();
            header(&mut m.header)
        }));
        steps.push(self.leader().await);
        steps.push(self.proclaim(one).await);
        steps.push(self.resign(two).await);
        combine(steps)
    }

    async fn leader(&mut self) -> NormalizedResponse {
        let request = election::LeaderRequest { name: NAME.into() };
        answer(self.election.leader(request).await, |m| header(&mut m.header))
    }

    async fn proclaim(&mut self, leader: Option<election::LeaderKey>) -> NormalizedResponse {
        let request = election::ProclaimRequest { leader, value: "two".into() };
        answer(self.election.proclaim(request).await, |m| header(&mut m.header))
    }

    async fn resign(&mut self, leader: Option<election::LeaderKey>) -> NormalizedResponse {
        let request = election::ResignRequest { leader };
        answer(self.election.resign(request).await, |m| header(&mut m.header))
    }

    /// Returns the first response of an `Observe` stream.
    async fn observe(&mut self) -> NormalizedResponse {
        let request = election::LeaderRequest { name: NAME.into() };
        let mut responses = self.election.observe(request).await.unwrap().into_inner();
        let first = responses.message().await.map(|first| tonic::Response::new(first.unwrap()));
        answer(first, |m| header(&mut m.header))
    }

    /// Waits until both contenders' keys exist, or the second request has finished without blocking.
    async fn wait_for_contenders<T>(&mut self, waiting: &JoinHandle<T>) {
        let key = PREFIX.0.into();
        let range_end = PREFIX.1.into();
        let range = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
        let deadline = Deadline::start();
        while !waiting.is_finished() {
            if self.kv.range(range.clone()).await.unwrap().into_inner().count == 2 {
                return;
            }
            deadline.sleep(Duration::from_millis(1)).await;
        }
    }
}
