//! Dataplanes with one flaw each, which the conformance suites must catch and name.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;

use async_trait::async_trait;
use futures::FutureExt;
use kube_netproxy::policy::{PolicyDataplane, PolicyRules};
use kube_netproxy::testing::{FakeDataplane, dataplane_suite, policy_dataplane_suite};
use kube_netproxy::{
    Dataplane, Error, Family, Frontend, FrontendKey, Protocol, Result, Ruleset, SyncStats, Version,
};
use parking_lot::Mutex;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    NeverRemoves,
    OpensSourceRanges,
    IgnoresAffinity,
    KeyLacksProtocol,
    IgnoresIpv6,
    FailsOnSctp,
    StopsAtSctp,
    TruncatesBatches,
    RewritesEverything,
    CleanupKeepsCache,
    CleanupNeedsRules,
    RecordsVersionTooEarly,
    ReportsOwnChanges,
}

/// A dataplane that keeps a table of frontends. It is correct without a flaw.
#[derive(Debug, Default)]
struct Table {
    flaw: Option<Flaw>,
    version: Mutex<Option<Version>>,
    entries: Mutex<BTreeMap<FrontendKey, String>>,
}

impl Table {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn entry(&self, ruleset: &Ruleset, key: &FrontendKey, frontend: &Frontend) -> String {
        let filter = ruleset.source_range_filter(key);
        let mut frontend = filter.map_or(frontend, |filter| &filter.frontend).clone();
        if self.has(Flaw::IgnoresAffinity) {
            frontend.affinity = None;
        }
        match filter {
            Some(filter) if !self.has(Flaw::OpensSourceRanges) => {
                format!("{frontend:?} {:?}", filter.sources)
            }
            _ => format!("{frontend:?}"),
        }
    }

    fn desired(&self, ruleset: &Ruleset) -> (BTreeMap<FrontendKey, String>, Option<Error>) {
        let mut desired = BTreeMap::new();
        for (key, frontend) in ruleset.frontends() {
            let entry = self.entry(ruleset, key, frontend);
            match (self.flaw, key.protocol) {
                (Some(Flaw::FailsOnSctp), Protocol::Sctp) => {
                    return (desired, Some(Error::Unsupported { what: "SCTP" }));
                }
                (Some(Flaw::StopsAtSctp), Protocol::Sctp) => {
                    return (desired, Some(Error::UnsupportedFrontends([(*key, "SCTP")].into())));
                }
                (Some(Flaw::IgnoresIpv6), _) if key.destination.family() == Family::V6 => {}
                (Some(Flaw::TruncatesBatches), _) if desired.len() == 128 => break,
                (Some(Flaw::KeyLacksProtocol), _) => {
                    desired.insert(FrontendKey { protocol: Protocol::Tcp, ..*key }, entry);
                }
                _ => _ = desired.insert(*key, entry),
            }
        }
        (desired, None)
    }
}

#[async_trait]
impl Dataplane for Table {
    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats> {
        let base = *self.version.lock();
        if base == Some(ruleset.version()) {
            return Ok(SyncStats::default());
        }
        if self.has(Flaw::RecordsVersionTooEarly) {
            *self.version.lock() = Some(ruleset.version());
        }
        tokio::task::yield_now().await;

        let (mut desired, error) = self.desired(ruleset);
        let mut entries = self.entries.lock();
        if self.has(Flaw::NeverRemoves) {
            desired = entries.clone().into_iter().chain(desired).collect();
        }
        let is_written = |(key, entry): &(&FrontendKey, &String)| {
            self.has(Flaw::RewritesEverything) || entries.get(key) != Some(entry)
        };
        let added = desired.iter().filter(is_written).count();
        let removed = entries.keys().filter(|key| !desired.contains_key(key)).count();

        *entries = desired;
        *self.version.lock() = Some(ruleset.version());
        error.map_or(Ok(SyncStats { rebuilt: base.is_none(), added, removed }), Err)
    }

    async fn cleanup(&self) -> Result<()> {
        if self.has(Flaw::CleanupNeedsRules) && self.version.lock().is_none() {
            return Err(Error::Io {
                action: "delete the table",
                source: std::io::ErrorKind::NotFound.into(),
            });
        }
        if !self.has(Flaw::CleanupKeepsCache) {
            *self.version.lock() = None;
        }
        self.entries.lock().clear();
        Ok(())
    }

    async fn modified(&self) {
        if !self.has(Flaw::ReportsOwnChanges) {
            std::future::pending().await
        }
    }
}

/// Returns the message with which a suite fails, or an empty one.
async fn failure(suite: impl Future<Output = ()>) -> String {
    let Err(panic) = AssertUnwindSafe(suite).catch_unwind().await else { return String::new() };
    *panic.downcast::<String>().unwrap()
}

#[tokio::test(start_paused = true)]
async fn dataplane_suite_names_the_rule_that_each_flaw_breaks() {
    dataplane_suite(&Table::default()).await;

    for (flaw, rule) in [
        (Flaw::NeverRemoves, "has left the ruleset must be removed"),
        (Flaw::OpensSourceRanges, "`source_range_filter` must be enforced"),
        (Flaw::IgnoresAffinity, "`affinity` must be applied"),
        (Flaw::KeyLacksProtocol, "for UDP must be applied on its own"),
        (Flaw::IgnoresIpv6, "for IPv6 must be applied on its own"),
        (Flaw::FailsOnSctp, "only with `UnsupportedFrontends`"),
        (Flaw::StopsAtSctp, "must not hold back the others"),
        (Flaw::TruncatesBatches, "all of 200 Services must be applied"),
        (Flaw::RewritesEverything, "must not rewrite the others"),
        (Flaw::CleanupKeepsCache, "after cleanup must apply everything again"),
        (Flaw::CleanupNeedsRules, "when there is nothing to remove"),
        (Flaw::RecordsVersionTooEarly, "after a cancelled one must apply"),
        (Flaw::ReportsOwnChanges, "`modified` must not complete"),
    ] {
        let message = failure(dataplane_suite(&Table { flaw: Some(flaw), ..Table::default() })).await;
        assert!(message.contains(rule), "{flaw:?}: {message:?}");
    }
}

/// A dataplane that leaves out a part of the rules, and does not say so.
#[derive(Debug)]
struct Omitting(FakeDataplane, fn(&mut PolicyRules));

#[async_trait]
impl PolicyDataplane for Omitting {
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        let mut rules = rules.clone();
        self.1(&mut rules);
        self.0.apply_policies(&rules).await
    }
}

#[tokio::test(start_paused = true)]
async fn policy_dataplane_suite_names_the_part_that_is_not_enforced() {
    let check = async |omit: fn(&mut PolicyRules), rule: &str| {
        let message = failure(policy_dataplane_suite(&Omitting(FakeDataplane::default(), omit))).await;
        assert!(message.contains(rule), "{rule}: {message:?}");
    };

    check(|rules| rules.egress.clear(), "a pod's egress must be enforced").await;
    check(|rules| rules.ingress.retain(|ip, _| ip.is_ipv4()), "an IPv6 address must be enforced").await;
    check(|rules| rules.groups.clear(), "a peer from a group must be enforced").await;
    check(|rules| rules.ingress_proxy.allowed.clear(), "from the ingress proxy must be enforced").await;
}
