//! Deleting.

use futures::{StreamExt, stream};
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object;
use kube_api_schema::object::meta;
use kube_api_schema::status;
use kube_api_storage::keys;
use kube_api_storage::request::{DeleteOptions, ListOptions};
use kube_api_storage::stored::Stored;
use serde_json::{Value, json};

use super::commit::Decided;
use super::graceful::{Fate, decide, orphans_unasked};
use super::update::ATTEMPTS;
use super::{Registry, Subject, Written};
use crate::policy::admission::{Operation, Shown};

/// How many objects of a collection are deleted at the same time, so that they share the store's syncs.
const AT_ONCE: usize = 32;

impl Registry {
    /// Deletes an object or marks it as to be deleted. What was written is the object, or a `Status` where upstream answers one.
    pub(crate) async fn delete(&self, subject: &Subject, options: &DeleteOptions) -> Result<Written> {
        let mut near = self.near(subject, options.dry_run);
        for _ in 0..ATTEMPTS {
            let stored = match near.take() {
                Some(near) => near,
                None => self.get(subject).await?,
            };
            match self.delete_once(subject, options, &stored).await {
                Ok(Some(written)) => return Ok(written),
                Ok(None) if options.version.is_some() => break,
                Ok(None) => {}
                Err(error) if !self.is_outdated(subject, &stored).await? => return Err(error),
                Err(_) => {}
            }
        }
        Err(Error::modified(subject.target()))
    }

    /// One round; `None`: somebody changed the object meanwhile.
    async fn delete_once(
        &self,
        subject: &Subject,
        options: &DeleteOptions,
        stored: &Stored,
    ) -> Result<Option<Written>> {
        let (kind, is_dry) = (&subject.kind, options.dry_run);
        let live = stored.live(kind).map(|live| (live.object, live.owners));
        let (current, owners) = live.unwrap_or_else(|_| (unreadable(subject), String::new()));
        preconditions(subject, &current, options)?;
        let review = subject.review(Operation::Delete, options.dry_run);
        if !options.goes_unasked {
            let shown = Shown { old_managers: &owners, ..Shown::default() };
            self.admission.check(&*self.reader, &review, None, Some(&current), &shown).await?;
        }
        if orphans_unasked(kind, &current, options) {
            let plural = &kind.plural;
            notes::warn(format!(
                "child pods are preserved by default when {plural} are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning"
            ));
        }
        let written = match decide(kind, &current, options, &self.config.clock) {
            Fate::Gone => return self.end(subject, stored, (current, &owners), is_dry).await,
            Fate::Unchanged if self.is_outdated(subject, stored).await? => None,
            Fate::Unchanged => Some(Written::new(object::encode_owned(&current, &owners)?, stored.revision)),
            Fate::Marked(new) => {
                let decided =
                    Decided { stored: Some(stored), old: Some(current), new, owners: &owners, is_dry };
                Box::pin(self.commit(subject, decided)).await?
            }
        };
        Ok(written.map(|written| Written { lingers: true, ..written }))
    }

    /// Deletes an object that nothing keeps.
    async fn end(
        &self,
        subject: &Subject,
        stored: &Stored,
        (last, owners): (Value, &str),
        is_dry: bool,
    ) -> Result<Option<Written>> {
        let is_returned = subject.kind.strategy.lifecycle().returns_deleted;
        let answer = match is_returned {
            true if subject.kind.is_stored() => stored.bytes.clone(),
            true => object::encode_owned(&last, owners)?,
            false => status::success(&subject.target(), meta(&last, "uid")).to_string().into(),
        };
        let revision = match is_dry {
            true => (!self.is_outdated(subject, stored).await?).then_some(stored.revision),
            false => self.remove(subject, stored, self.needed(subject, Some(last))).await?,
        };
        Ok(revision.map(|revision| Written::new(answer, if is_returned { revision } else { 0 })))
    }

    /// Deletes everything that the options select, and returns it as a list.
    pub(crate) async fn delete_collection(
        &self,
        subject: &Subject,
        list: &ListOptions,
        options: &DeleteOptions,
    ) -> Result<super::Page> {
        let page = self.list(subject, list).await?;
        let names: Vec<_> =
            page.entries.iter().filter_map(|entry| keys::names(&subject.kind, &entry.key)).collect();
        let deletions = stream::iter(names).map(|(namespace, name)| async move {
            self.delete(&Subject { namespace, name, ..subject.clone() }, options).await
        });
        let (mut deletions, mut refused) = (deletions.buffered(AT_ONCE), None);
        while let Some(deleted) = deletions.next().await {
            // One that stays keeps none of the others.
            refused = refused.or(deleted.err().filter(|error| !matches!(error, Error::NotFound(_))));
        }
        refused.map_or(Ok(page), Err)
    }
}

/// What is known of an object that is no JSON at all, so that it can be deleted.
fn unreadable(subject: &Subject) -> Value {
    let metadata = json!({"name": subject.name, "namespace": subject.namespace});
    json!({"kind": subject.kind.kind, "apiVersion": subject.kind.api_version(), "metadata": metadata})
}

fn preconditions(subject: &Subject, current: &Value, options: &DeleteOptions) -> Result<()> {
    let checks = [
        ("UID", "uid", &options.uid, "deleted and then recreated"),
        ("ResourceVersion", "resourceVersion", &options.version, "modified"),
    ];
    for (word, key, wanted, cause) in checks {
        let actual = meta(current, key);
        if let Some(wanted) = wanted.as_ref().filter(|wanted| *wanted != actual) {
            let detail = format!(
                "the {word} in the precondition ({wanted}) does not match the {word} in record ({actual}). The object might have been {cause}"
            );
            let target = Target { resource: subject.kind.kind.to_string(), ..subject.target() };
            return Err(Error::Conflict { target, detail });
        }
    }
    Ok(())
}
