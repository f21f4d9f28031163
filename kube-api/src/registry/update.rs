//! Changing an object: one loop of read, change, check, compare and swap for updates, patches and every part of an object.

use kube_api_kinds::apply::{Live, settled};
use kube_api_kinds::kinds::Part;
use kube_api_schema::budget;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{clear_meta, given_version, meta};
use kube_api_storage::request::WriteOptions;
use kube_api_storage::stored::Stored;

use super::commit::Decided;
use super::inherit::inherit;
use super::readable::check_proposed;
use super::shape::{Shaped, address};
use super::{Form, Proposal, Registry, Subject, Written};
use crate::policy::admission::{Operation, Shown};

/// How often a change is tried again when somebody else was faster. Each round that is lost is one that somebody has won, so this is about how
/// many may write one object at the same time; the request's time limit usually comes first.
pub(super) const ATTEMPTS: usize = 1000;

impl Registry {
    /// Replaces an object.
    pub(crate) async fn update(
        &self,
        subject: &Subject,
        part: Part,
        body: impl Into<Proposal>,
        options: &WriteOptions,
    ) -> Result<Written> {
        let body: Proposal = body.into();
        let version = given_version(&body.object).map(str::to_owned);
        let is_seen = |near: &Stored| version.as_ref().is_none_or(|seen| *seen == near.revision.to_string());
        let near = self.near(subject, options.dry_run).filter(is_seen);
        // Who insists on a version is told when somebody else was faster, so that only the others' bodies are copied.
        let mut body = Some(body);
        let make = |_: &Live| {
            let body = if version.is_some() { body.take() } else { body.clone() };
            body.ok_or_else(|| Error::modified(subject.target()))
        };
        self.change_from(near, subject, part, options, make).await
    }

    /// Changes an object to what `make` makes of it, which may be called again when somebody else was faster and the
    /// proposal does not insist on a version, or when it has to know how changes look in other versions.
    pub(crate) async fn change(
        &self,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        make: impl FnMut(&Live) -> Result<Proposal> + Send,
    ) -> Result<Written> {
        self.change_from(self.near(subject, options.dry_run), subject, part, options, make).await
    }

    async fn change_from(
        &self,
        mut near: Option<Stored>,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        mut make: impl FnMut(&Live) -> Result<Proposal> + Send,
    ) -> Result<Written> {
        for _ in 0..ATTEMPTS {
            let stored = match near.take() {
                Some(near) => near,
                None => self.get(subject).await?,
            };
            match self.attempt(subject, part, options, &stored, &mut make).await {
                Ok(Some(written)) => return Ok(written),
                Ok(None) => {}
                Err(error) if !self.is_outdated(subject, &stored).await? => return Err(error),
                Err(_) => {}
            }
        }
        Err(Error::modified(subject.target()))
    }

    /// One round; `None`: somebody else was faster.
    async fn attempt(
        &self,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        stored: &Stored,
        make: &mut (impl FnMut(&Live) -> Result<Proposal> + Send),
    ) -> Result<Option<Written>> {
        let live = stored.live(&subject.kind)?;
        let mut proposal = make(&live);
        while self.compare(&subject.kind, part, &live.elsewhere).await? {
            proposal = make(&live);
        }
        let proposal = proposal?;
        let version = given_version(&proposal.object);
        if version.is_some_and(|version| version != meta(&live.object, "resourceVersion")) {
            return Err(Error::modified(subject.target()));
        }
        self.change_once(subject, part, options, stored, live, proposal).await
    }

    async fn change_once(
        &self,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        stored: &Stored,
        Live { object: current, owners, .. }: Live,
        mut proposal: Proposal,
    ) -> Result<Option<Written>> {
        let kind = &subject.kind;
        let (decided, given) = (proposal.owners.take(), proposal.take_given(&owners)?);
        let Shaped { mut object, current, mut warnings } = proposal.shape(kind, current, options)?;
        address(subject, &mut object)?;
        // Some defaults follow the name.
        budget::growing(|| kind.default(&mut object))?;
        inherit(subject, &mut object, &current)?;
        clear_meta(&mut object, "managedFields");
        let managers = match decided {
            Some(decided) => settled(decided, owners.clone(), (&current, &object)),
            None => {
                self.next_owners(subject, part, options, (owners.clone(), given), (&current, &object)).await
            }
        };
        check_proposed(&object, &managers, Some(stored))?;
        let mut shown = Shown { managers, old_managers: &owners, is_name_generated: false };
        let review = subject.review(Operation::Update, options.dry_run);
        self.admission.admit(&*self.reader, &review, &mut object, Some(&current), &mut shown).await?;
        warnings.extend(self.dropped.apply(&kind.schema, &mut object, Some(&current)));
        part.prepare(kind, &mut object, &current);
        Form::of(kind).validate(&subject.name, || part.validate(kind, &object, &current))?;
        self.admission.check(&*self.reader, &review, Some(&object), Some(&current), &shown).await?;
        warnings.extend(self.admission.advice(&*self.reader, &review, &object, Some(&current)).await?);
        if part == Part::Whole {
            warnings.extend(kind.warnings(&object));
        }
        let is_dry = options.dry_run;
        let claim = self.allocate(subject, &mut object, Some(&current), is_dry).await?;
        let decided = Decided {
            stored: Some(stored),
            old: Some(current),
            new: object,
            owners: &shown.managers,
            is_dry,
        };
        let written = claim.unless(self.commit(subject, decided).await).await?;
        Ok(written.map(|written| written.warned(warnings)))
    }
}
