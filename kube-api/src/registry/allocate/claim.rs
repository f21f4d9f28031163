//! Taking and giving back, around the write of a service.

use std::collections::BTreeSet;

use kube_api_schema::error::Result;
use kube_api_storage::user::User;
use serde_json::Value;

use super::families;
use super::records::{Holder, key};
use super::share::Share;
use super::wishes::{Wish, wishes};
use crate::registry::{Form, Registry, Subject};

/// What one write has taken.
#[derive(Debug)]
pub(crate) struct Claim<'c> {
    registry: &'c Registry,
    subject: &'c Subject,
    is_dry: bool,
    taken: BTreeSet<Share>,
}

impl Registry {
    /// Gives an object what it needs and does not have.
    pub(crate) async fn allocate<'c>(
        &'c self,
        subject: &'c Subject,
        object: &mut Value,
        old: Option<&Value>,
        is_dry: bool,
    ) -> Result<Claim<'c>> {
        let mut claim = Claim { registry: self, subject, is_dry, taken: BTreeSet::new() };
        if subject.kind.strategy.lifecycle().has_addresses
            && subject.subresource.is_empty()
            && let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object())
            && let Err(error) = Box::pin(claim.fill(spec, old)).await
        {
            claim.undo().await;
            return Err(error);
        }
        Ok(claim)
    }

    /// Gives back what an object had and has no more; `new`: what it is now, if it is not gone.
    pub(crate) async fn release(&self, subject: &Subject, old: &Value, new: Option<&Value>) {
        if subject.kind.strategy.lifecycle().has_addresses {
            let taken = &Share::all_of(old) - &new.map(Share::all_of).unwrap_or_default();
            Claim { registry: self, subject, is_dry: false, taken }.undo().await;
        }
    }
}

impl Claim<'_> {
    /// Gives everything back unless the write happened.
    pub(crate) async fn unless<T>(self, written: Result<Option<T>>) -> Result<Option<T>> {
        if !matches!(written, Ok(Some(_))) {
            self.undo().await;
        }
        written
    }

    /// Gives back what the stored service does not have. What fails now is made up for by whoever names the share later, or by a start.
    async fn undo(&self) {
        for share in self.taken.iter().filter(|_| !self.is_dry) {
            if let Err(error) = Box::pin(self.give_back(*share)).await {
                tracing::warn!(share = share.name(), %error, "failed to release cluster IP or node port");
            }
        }
    }

    async fn give_back(&self, share: Share) -> Result<()> {
        if let Some(port) = self.registry.in_bitmap(share) {
            return self.registry.clear_bit(port, self.holder()).await;
        }
        match self.registry.record(share).await?.filter(|record| record.holder() == self.holder()) {
            Some(record) => self.registry.erase(&record).await.map(drop),
            None => Ok(()),
        }
    }

    fn holder(&self) -> Holder<'_> {
        [&self.subject.namespace, &self.subject.name]
    }

    async fn fill(&mut self, spec: &mut Value, old: Option<&Value>) -> Result<()> {
        let subject = self.subject;
        let invalid = |errors| Form::of(&subject.kind).invalid(&subject.name, errors);
        families::complete(spec, old.map(|old| &old["spec"]), &self.registry.pool.families())
            .or_else(invalid)?;
        let kept = old.map(Share::all_of).unwrap_or_default();
        for wish in wishes(spec) {
            // One port for several protocols stays one on the nodes.
            let share = match wish.named(spec).or_else(|| wish.of_twin(spec).filter(|_| old.is_none())) {
                Some(share) if kept.contains(&share) => share,
                Some(share) if self.taken.contains(&share) && wish != Wish::HealthCheck => share,
                Some(share) => match self.take_named(share).await? {
                    Some(why) => return invalid(vec![wish.refused(spec, share, &why)?]),
                    None => share,
                },
                None => self.take_any(wish, spec).await?.ok_or_else(|| wish.exhausted())?,
            };
            wish.grant(spec, share);
        }
        Ok(())
    }

    /// `false`: somebody has it.
    async fn take(&mut self, share: Share) -> Result<bool> {
        let is_free = match (self.registry.in_bitmap(share), self.is_dry) {
            (Some(port), true) => self.registry.bitmap().await?.is_free(port),
            (None, true) => self.registry.record(share).await?.is_none(),
            (_, false) => self.registry.write_record(share, self.holder()).await?,
        };
        Ok(is_free && self.taken.insert(share))
    }

    /// Answers why it cannot be had, if that is so.
    async fn take_named(&mut self, share: Share) -> Result<Option<String>> {
        if let Some(why) = self.registry.pool.lacks(share) {
            return Ok(Some(why));
        }
        let has_it = self.take(share).await? || (!self.is_dry && self.take_over(share).await?);
        let what = if matches!(share, Share::Address(_)) { "IP" } else { "port" };
        Ok((!has_it).then(|| format!("provided {what} is already allocated")))
    }

    /// Takes what a write has left behind that was broken off.
    async fn take_over(&mut self, share: Share) -> Result<bool> {
        let Some(record) = self.registry.record(share).await? else { return self.take(share).await };
        // Servers that begin at the same time make the same service.
        if record.holder() == self.holder() && self.subject.user == User::server() {
            return Ok(true);
        }
        let is_left = record.holder() != ["", ""] && self.registry.is_settled(&record);
        Ok(is_left && self.registry.erase(&record).await? && self.take(share).await?)
    }

    async fn take_any(&mut self, wish: Wish, spec: &Value) -> Result<Option<Share>> {
        let registry = self.registry;
        let Wish::Address(at) = wish else {
            if registry.pool.has_bitmap {
                let bitmap = registry.bitmap().await?;
                let is_free = |share: &Share| matches!(share, Share::Port(port) if bitmap.is_free(*port));
                return self.take_first(registry.pool.ports().filter(is_free)).await;
            }
            let known = registry.port_keys().await?;
            return self.take_first(registry.pool.ports().filter(|port| !known.contains(&key(*port)))).await;
        };
        let cache = registry.source(("networking.k8s.io", "ipaddresses")).map(|(cache, _)| cache);
        let is_free = |share: &Share| cache.as_ref().is_none_or(|cache| cache.length(&key(*share)) == 0);
        let family = spec["ipFamilies"][at].as_str().unwrap_or_default();
        let found = self.take_first(registry.pool.addresses(family.into()).filter(is_free)).await?;
        let (None, Some(cache)) = (found, &cache) else { return Ok(found) };
        // The last address may have been given back a moment ago.
        cache.wait_fresh().await?;
        self.take_first(registry.pool.addresses(family.into()).filter(is_free)).await
    }

    async fn take_first(&mut self, shares: impl Iterator<Item = Share> + Send) -> Result<Option<Share>> {
        for share in shares {
            if self.take(share).await? {
                return Ok(Some(share));
            }
        }
        Ok(None)
    }
}
