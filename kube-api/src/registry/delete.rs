//! The `delete` and `deletecollection` verbs.
//!
//! [`deletion_outcome`] decides whether an object is removed at once or only marked as terminating. This module
//! runs admission, carries the decision out, and retries on write conflicts.

use futures::{StreamExt, stream};
use kube_api_http::request::DeleteOptions;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{self, meta};
use kube_api_schema::{json_writer, status};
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
        // Only the first attempt starts from the watch cache.
        let mut cached = self.cached_for_write(subject, options.dry_run);
        for _ in 0..MAX_CONFLICT_ATTEMPTS {
            let stored = match cached.take() {
                Some(cached) => cached,
                None => self.get(subject).await?,
            };

            match self.delete_once(subject, options, &stored).await {
                Ok(Some(written)) => return Ok(written),
                // The object has changed, so its resourceVersion precondition cannot hold in another attempt.
                Ok(None) if options.version.is_some() => break,
                Ok(None) => {}
                Err(error) => {
                    // An error that is based on a stale cached object may not apply to the stored one.
                    if !self.is_outdated(subject, &stored).await? {
                        return Err(error);
                    }
                }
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
        let (current, managed_fields) = decode_for_deletion(subject, stored);
        check_preconditions(subject, &current, options)?;

        if !options.skip_admission {
            let context = subject.admission_context(&options.admission);
            let review = subject.review(Operation::Delete, dry_run, &context);
            let metadata = WebhookVisibleMetadata {
                old_managed_fields: &managed_fields,
                ..WebhookVisibleMetadata::default()
            };
            self.admission.validate(&*self.reader, &review, None, Some(&current), &metadata).await?;
        }

        let written = match deletion_outcome(kind, &current, options, &self.config.clock) {
            DeletionOutcome::Removed => {
                return self.delete_immediately(subject, stored, current, &managed_fields, dry_run).await;
            }
            DeletionOutcome::Unchanged => {
                // Nothing is written, so no revision check would notice a stale cached object.
                if self.is_outdated(subject, stored).await? {
                    return Ok(None);
                }
                let response = object::encode_with_managed_fields(&current, &managed_fields)?;
                Some(WriteResult::new(response, stored.revision))
            }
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

    /// Removes an object that has no finalizers or grace period left. Returns `None` on a write conflict.
    async fn delete_immediately(
        &self,
        subject: &ResourceRequestContext,
        stored: &StoredObject,
        current: Value,
        managed_fields: &str,
        dry_run: bool,
    ) -> Result<Option<WriteResult>> {
        let returns_object = subject.kind.rules.lifecycle().returns_deleted;
        let response = if !returns_object {
            let status = status::success(&subject.target(), meta(&current, "uid"));
            json_writer::to_line(&status).into()
        } else if subject.kind.is_storage_version() {
            stored.bytes.clone()
        } else {
            object::encode_with_managed_fields(&current, managed_fields)?
        };

        let revision = if dry_run {
            if self.is_outdated(subject, stored).await? {
                return Ok(None);
            }
            stored.revision
        } else {
            let old = self.retain_if_needed(subject, Some(current));
            let Some(revision) = self.remove(subject, stored, old).await? else { return Ok(None) };
            revision
        };

        // A `Status` has no resourceVersion.
        if !returns_object {
            return Ok(Some(WriteResult::unversioned(response)));
        }
        Ok(Some(WriteResult::new(response, revision)))
    }

    /// Deletes the objects of a list, and returns the first error. With `flow`, each deletion yields to kubelets.
    /// That holds for every kind, since a namespace's Events far outnumber its pods.
    pub(crate) async fn delete_collection(
        &self,
        subject: &ResourceRequestContext,
        page: &ListPage,
        options: &DeleteOptions,
        flow: Option<&FlowController>,
    ) -> Result<()> {
        let largest_object_bytes = page.entries.iter().map(|entry| entry.size()).max().unwrap_or(1);
        let concurrency = (CONCURRENT_DELETE_BYTES / largest_object_bytes).clamp(1, DELETE_CONCURRENCY);

        let names: Vec<_> = page
            .entries
            .iter()
            .filter_map(|entry| keys::namespace_and_name(&subject.kind, &entry.key))
            .collect();
        let mut deletions = stream::iter(names)
            .map(|(namespace, name)| async move {
                if let Some(flow) = flow {
                    flow.yield_to_kubelets(&namespace).await;
                }
                self.delete(&ResourceRequestContext { namespace, name, ..subject.clone() }, options).await
            })
            .buffered(concurrency);

        // One failed deletion does not stop the rest of the collection from being deleted.
        let mut first_error = None;
        while let Some(result) = deletions.next().await {
            match result {
                // Another client may have deleted an object since it was listed.
                Ok(_) | Err(Error::NotFound(_)) => {}
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }

        match first_error {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

/// Returns a stored object and its `managedFields`. An object that is not valid JSON is replaced by a stub, so
/// that it can still be deleted.
fn decode_for_deletion(subject: &ResourceRequestContext, stored: &StoredObject) -> (Value, String) {
    let error = match stored.live(&subject.kind) {
        Ok(live) => return (live.object, live.managed_fields),
        Err(error) => error,
    };
    tracing::debug!(object = %subject.target(), %error, "deleting an object that cannot be decoded");

    let stub = json!({
        "kind": subject.kind.kind,
        "apiVersion": subject.kind.api_version(),
        "metadata": {"name": subject.name, "namespace": subject.namespace},
    });
    (stub, String::new())
}

/// Checks the UID and resourceVersion preconditions of a deletion.
pub(super) fn check_preconditions(
    subject: &ResourceRequestContext,
    current: &Value,
    options: &DeleteOptions,
) -> Result<()> {
    if let Some(expected) = &options.uid {
        let actual = meta(current, "uid");
        if expected != actual {
            return Err(precondition_error(subject, "UID", expected, actual, "deleted and then recreated"));
        }
    }

    if let Some(expected) = &options.version {
        let actual = meta(current, "resourceVersion");
        if expected != actual {
            return Err(precondition_error(subject, "ResourceVersion", expected, actual, "modified"));
        }
    }
    Ok(())
}

fn precondition_error(
    subject: &ResourceRequestContext,
    field: &str,
    expected: &str,
    actual: &str,
    cause: &str,
) -> Error {
    let detail = format!(
        "the {field} in the precondition ({expected}) does not match the {field} in record ({actual}). \
         The object might have been {cause}"
    );
    let target = Target { resource: subject.kind.kind.to_string(), ..subject.target() };
    Error::Conflict { target, detail }
}
