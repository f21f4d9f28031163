//! The steps that objects of the cluster describe, and a write's way through all steps.

use std::ops::Range;
use std::sync::Arc;

use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::Result;
use serde_json::Value;

use super::phase::{Phase, Reviews};
use super::policy::{self, MutatingPolicies, Policies, ValidatingPolicies};
use super::webhook::{self, Asking, MutatingWebhooks, ValidatingWebhooks};
use super::{Admission, CONNECT, Review, Shown, action};
use crate::catalog::Reader;
use crate::catalog::view::KindName;
use crate::policy::auth::Authorizer;

/// What describes steps.
const KINDS: [&[KindName]; 4] =
    [policy::MUTATING, webhook::MUTATING, policy::VALIDATING, webhook::VALIDATING];

/// Adds the steps that objects of the cluster describe, in upstream's order: after those that every server has.
///
/// # Errors
/// When these objects cannot be read.
pub(crate) async fn start(
    chain: &mut Chain,
    reader: &Reader,
    authorizer: &Arc<dyn Authorizer>,
) -> Result<()> {
    // A view waits for its caches, however long the store is gone.
    for kinds in KINDS {
        for name in kinds {
            if let Some((cache, _)) = reader.source(*name) {
                cache.wait_ready().await?;
            }
        }
    }
    let authorizer = || Arc::clone(authorizer);
    let [of_mutations, of_mutating, of_validations, of_validating] =
        std::array::from_fn(|_| chain.reviews.counts.clone());
    let view = reader.view(policy::MUTATING, move |all| policy::mutations(all, &of_mutations));
    let mutating_policies = MutatingPolicies(Policies { view, authorizer: authorizer() });
    let hooks =
        reader.view(webhook::MUTATING, move |all| webhook::hooks(all, webhook::MUTATING[0], &of_mutating));
    let mutating = MutatingWebhooks(Asking { hooks, authorizer: authorizer() });
    let view = reader.view(policy::VALIDATING, move |all| policy::validations(all, &of_validations));
    let validating_policies = ValidatingPolicies(Policies { view, authorizer: authorizer() });
    let hooks = reader
        .view(webhook::VALIDATING, move |all| webhook::hooks(all, webhook::VALIDATING[0], &of_validating));
    let validating = ValidatingWebhooks(Asking { hooks, authorizer: authorizer() });
    // A server that begins does not forget what was forbidden before.
    mutating_policies.0.view.ready().await;
    mutating.0.hooks.ready().await;
    validating_policies.0.view.ready().await;
    validating.0.hooks.ready().await;
    let steps: [Arc<dyn Admission>; 4] = [
        Arc::new(mutating_policies),
        Arc::new(mutating),
        Arc::new(validating_policies),
        Arc::new(validating),
    ];
    chain.outside = chain.steps.len()..chain.steps.len() + steps.len();
    chain.steps.extend(steps);
    Ok(())
}

/// The admission plugins of a server, in order.
#[derive(Debug)]
pub(crate) struct Chain {
    pub(crate) steps: Vec<Arc<dyn Admission>>,
    /// The places of webhooks and policies among them.
    outside: Range<usize>,
    /// Whether ResourceQuotas are enforced.
    pub(crate) has_quotas: bool,
    pub(crate) reviews: Reviews,
}

impl Chain {
    pub(crate) fn new(steps: Vec<Arc<dyn Admission>>) -> Self {
        Self { steps, outside: 0..0, has_quotas: true, reviews: Reviews::default() }
    }

    /// The steps that a write concerns, with their places.
    fn steps(&self, review: &Review<'_>) -> impl Iterator<Item = (usize, &Arc<dyn Admission>)> {
        self.steps.iter().enumerate().filter(move |(_, step)| step.handles(review))
    }

    /// Lets every step refuse a connection.
    pub(crate) async fn connect(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        options: &Value,
    ) -> Result<()> {
        let mut watch = self.reviews.phase(Phase::Validate, CONNECT);
        for (at, step) in self.steps(review) {
            watch.step(at, step.connect(review, options, lookup).await)?;
        }
        watch.end();
        Ok(())
    }

    /// Lets every step change the object, and once more if one has changed it that others should have seen.
    pub(crate) async fn admit(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        shown: &mut Shown<'_>,
    ) -> Result<()> {
        notes::round(|round| *round = notes::Round::default());
        self.mutate(lookup, review, object, old, shown).await?;
        let again = notes::round(|round| {
            round.is_second = true;
            round.again
        });
        if again { self.mutate(lookup, review, object, old, shown).await } else { Ok(()) }
    }

    async fn mutate(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        shown: &mut Shown<'_>,
    ) -> Result<()> {
        let mut watch = self.reviews.phase(Phase::Admit, action(review.operation));
        for (at, step) in self.steps(review) {
            let outcome = match self.outside.contains(&at) {
                true => Box::pin(shown.admit(&**step, review, (object, old), lookup)).await,
                false => step.admit(review, object, old, lookup).await,
            };
            watch.step(at, outcome)?;
        }
        watch.end();
        Ok(())
    }

    /// Lets every step refuse.
    pub(crate) async fn check(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        shown: &Shown<'_>,
    ) -> Result<()> {
        if object.is_none() {
            // With this a deletion begins, as other writes do with `admit`.
            notes::round(|round| *round = notes::Round::default());
        }
        let mut watch = self.reviews.phase(Phase::Validate, action(review.operation));
        for (at, step) in self.steps(review) {
            let outcome = match self.outside.contains(&at) {
                true => Box::pin(shown.validate(&**step, review, (object, old), lookup)).await,
                false => step.validate(review, object, old, lookup).await,
            };
            watch.step(at, outcome)?;
        }
        watch.end();
        Ok(())
    }

    /// What every step has to tell the author of a write that is about to happen.
    pub(crate) async fn advice(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: &Value,
        old: Option<&Value>,
    ) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for (_, step) in self.steps(review) {
            warnings.extend(step.warnings(review, object, old, lookup).await?);
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use async_trait::async_trait;
    use kube_store::{
        Error as StoreError, LeaseRequest, LeaseResponse, RangeRequest, RangeResponse, Result as Stored,
        Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
    };

    use super::*;
    use crate::policy::auth::SystemAuthorizer;
    use kube_api_kinds::kinds::Kinds;
    use kube_api_storage::config::Config;

    /// A store that cannot be reached.
    #[derive(Debug)]
    struct Gone;

    fn gone<T>() -> Stored<T> {
        Err(StoreError::Unavailable { reason: "gone".into() })
    }

    #[async_trait]
    impl Store for Gone {
        async fn range(&self, _: RangeRequest) -> Stored<RangeResponse> {
            gone()
        }

        async fn txn(&self, _: TxnRequest) -> Stored<TxnResponse> {
            gone()
        }

        async fn watch(&self, _: WatchRequest) -> Stored<WatchStream> {
            gone()
        }

        async fn compact(&self, _: Revision) -> Stored<()> {
            gone()
        }

        async fn lease(&self, _: LeaseRequest) -> Stored<LeaseResponse> {
            gone()
        }

        async fn status(&self) -> Stored<StoreStatus> {
            gone()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_without_a_store_ends() {
        let kinds = Arc::clone(Kinds::builtin());
        let (mut chain, reader) =
            (Chain::new(Vec::new()), Reader::start(Arc::new(Gone), kinds, Config::default()));
        let authorizer: Arc<dyn Authorizer> = Arc::new(SystemAuthorizer);
        let started =
            tokio::time::timeout(Duration::from_secs(60), start(&mut chain, &reader, &authorizer)).await;
        assert!(matches!(started, Ok(Err(crate::Error::Unavailable(_)))), "{started:?}");
    }
}
