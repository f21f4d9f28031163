//! The `delete` and `deletecollection` verbs.

use futures::{StreamExt, stream};
use kube_api_http::request::DeleteOptions;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::json_writer;
use kube_api_schema::object;
use kube_api_schema::object::meta;
use kube_api_schema::status;
use kube_api_storage::keys;
use kube_api_storage::stored::StoredObject;
use serde_json::{Value, json};

use super::commit::AdmittedWrite;
use super::graceful::{DeletionOutcome, deletion_outcome};
use super::update::MAX_CONFLICT_ATTEMPTS;
use super::{ListPage, Registry, ResourceRequestContext, WriteResult};
use crate::policy::admission::{Operation, WebhookVisibleMetadata};
use crate::policy::flow::FlowController;

/// The number of concurrent deletions in `deletecollection`, so that they share the store's fsyncs.
const DELETE_CONCURRENCY: usize = 32;
/// The total size of the objects that are deleted concurrently, each of which is decoded.
const CONCURRENT_DELETE_BYTES: usize = 2 << 20;

impl Registry {
    /// Deletes an object or sets its `deletionTimestamp`. The result holds the object, or a `Status` where
    /// upstream returns one.
    pub(crate) async fn delete(
        &self,
        subject: &ResourceRequestContext,
        options: &DeleteOptions,
    ) -> Result<WriteResult> {
        let mut cached = self.cached_for_write(subject, options.dry_run);
        for _ in 0..MAX_CONFLICT_ATTEMPTS {
            let stored = match cached.take() {
                Some(cached) => cached,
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

    /// Makes one deletion attempt. Returns `None` on a write conflict.
    async fn delete_once(
        &self,
        subject: &ResourceRequestContext,
        options: &DeleteOptions,
        stored: &StoredObject,
    ) -> Result<Option<WriteResult>> {
        let kind = &subject.kind;
        let dry_run = options.dry_run;
        let live = stored.live(kind).map(|live| (live.object, live.managed_fields));
        let (current, managed_fields) =
            live.unwrap_or_else(|_| (stub_for_undecodable(subject), String::new()));
        check_preconditions(subject, &current, options)?;

        if !options.skip_admission {
            let context = subject.admission_context(&options.admission);
            let review = subject.review(Operation::Delete, dry_run, &context);
            let shown = WebhookVisibleMetadata {
                old_managed_fields: &managed_fields,
                ..WebhookVisibleMetadata::default()
            };
            self.admission.validate(&*self.reader, &review, None, Some(&current), &shown).await?;
        }

        let written = match deletion_outcome(kind, &current, options, &self.config.clock) {
            DeletionOutcome::Removed => {
                return self.delete_immediately(subject, stored, (current, &managed_fields), dry_run).await;
            }
            DeletionOutcome::Unchanged if self.is_outdated(subject, stored).await? => None,
            DeletionOutcome::Unchanged => Some(WriteResult::new(
                object::encode_with_managed_fields(&current, &managed_fields)?,
                stored.revision,
            )),
            DeletionOutcome::Terminating(new) => {
                let admitted = AdmittedWrite {
                    stored: Some(stored),
                    old: Some(current),
                    new,
                    managed_fields: &managed_fields,
                    dry_run,
                };
                Box::pin(self.commit(subject, admitted)).await?
            }
        };
        Ok(written.map(|written| WriteResult { is_terminating: true, ..written }))
    }

    /// Removes an object that has no finalizers or grace period left.
    async fn delete_immediately(
        &self,
        subject: &ResourceRequestContext,
        stored: &StoredObject,
        (last, managed_fields): (Value, &str),
        dry_run: bool,
    ) -> Result<Option<WriteResult>> {
        let is_returned = subject.kind.rules.lifecycle().returns_deleted;
        let response = match is_returned {
            true if subject.kind.is_storage_version() => stored.bytes.clone(),
            true => object::encode_with_managed_fields(&last, managed_fields)?,
            false => json_writer::to_line(&status::success(&subject.target(), meta(&last, "uid"))).into(),
        };
        let revision = match dry_run {
            true => (!self.is_outdated(subject, stored).await?).then_some(stored.revision),
            false => self.remove(subject, stored, self.retain_if_needed(subject, Some(last))).await?,
        };
        Ok(revision.map(|revision| WriteResult::new(response, if is_returned { revision } else { 0 })))
    }

    /// Deletes the objects of a list. With `flow`, each deletion
    /// yields to kubelets. That holds for every kind, since a namespace's Events far outnumber its pods.
    pub(crate) async fn delete_collection(
        &self,
        subject: &ResourceRequestContext,
        page: &ListPage,
        options: &DeleteOptions,
        flow: Option<&FlowController>,
    ) -> Result<()> {
        let names: Vec<_> = page
            .entries
            .iter()
            .filter_map(|entry| keys::namespace_and_name(&subject.kind, &entry.key))
            .collect();
        let deletions = stream::iter(names).map(|(namespace, name)| async move {
            if let Some(flow) = flow {
                flow.yield_to_kubelets(&namespace).await;
            }
            self.delete(&ResourceRequestContext { namespace, name, ..subject.clone() }, options).await
        });
        let largest = page.entries.iter().map(|entry| entry.size()).max().unwrap_or(1);
        let mut deletions =
            deletions.buffered((CONCURRENT_DELETE_BYTES / largest).clamp(1, DELETE_CONCURRENCY));
        let mut first_error = None;
        while let Some(deleted) = deletions.next().await {
            // One failed deletion does not stop the rest of the collection from being deleted.
            first_error = first_error.or(deleted.err().filter(|error| !matches!(error, Error::NotFound(_))));
        }
        first_error.map_or(Ok(()), Err)
    }
}

/// Builds a stub for a stored object that is not valid JSON, so that it can still be deleted.
fn stub_for_undecodable(subject: &ResourceRequestContext) -> Value {
    let metadata = json!({"name": subject.name, "namespace": subject.namespace});
    json!({"kind": subject.kind.kind, "apiVersion": subject.kind.api_version(), "metadata": metadata})
}

pub(super) fn check_preconditions(
    subject: &ResourceRequestContext,
    current: &Value,
    options: &DeleteOptions,
) -> Result<()> {
    let checks = [
        ("UID", "uid", &options.uid, "deleted and then recreated"),
        ("ResourceVersion", "resourceVersion", &options.version, "modified"),
    ];
    for (label, key, expected, cause) in checks {
        let actual = meta(current, key);
        if let Some(expected) = expected.as_ref().filter(|expected| *expected != actual) {
            let detail = format!(
                "the {label} in the precondition ({expected}) does not match the {label} in record ({actual}). The object might have been {cause}"
            );
            let target = Target { resource: subject.kind.kind.to_string(), ..subject.target() };
            return Err(Error::Conflict { target, detail });
        }
    }
    Ok(())
}
