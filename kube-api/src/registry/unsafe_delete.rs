//! Deletes an object that cannot be decrypted or decoded.

use bytes::Bytes;
use kube_api_http::request::DeleteOptions;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::status;
use kube_api_storage::grpc::quotes_transient_error;
use kube_api_storage::stored::StoredObject;
use kube_store::{RangeRequest, Revision};

use super::{ExpectedBodyKind, Registry, ResourceRequestContext, WriteResult};

impl Registry {
    /// Removes an unreadable object from the store, without admission, finalizers or a grace period. Refuses an
    /// object that can be read.
    pub(crate) async fn delete_unreadable(
        &self,
        subject: &ResourceRequestContext,
        dry_run: bool,
    ) -> Result<WriteResult> {
        // The revision is read first, so that a repair at any later time makes the deletion fail.
        let revision = self.stored_revision(subject).await?;
        if !self.is_unreadable(subject).await? {
            let detail = "is exclusively used to delete corrupt object(s), try again by removing this option";
            let error = FieldError::invalid(DeleteOptions::IGNORE_READ_ERRORS, true, detail);
            return Err(ExpectedBodyKind::for_kind(&subject.kind).invalid_error(&subject.name, vec![error]));
        }

        if !dry_run {
            // The deletion needs only the revision.
            let stored =
                StoredObject { bytes: Bytes::new(), revision, lease: 0, is_cached: false, converted: None };
            let removed = self.remove(subject, &stored, None).await?;
            if removed.is_none() {
                return Err(Error::modified(subject.target()));
            }
            tracing::warn!(
                object = %subject.target(),
                namespace = subject.namespace,
                user = subject.user.name,
                "deleted an unreadable object without running its finalizers"
            );
        }

        let status = status::success(&subject.target(), "");
        Ok(WriteResult::unversioned(status.to_string().into()))
    }

    /// Returns the object's revision without reading its value, which may fail to decrypt.
    async fn stored_revision(&self, subject: &ResourceRequestContext) -> Result<Revision> {
        let response = self.store.range(RangeRequest::key(subject.key()).keys_only()).await?;
        match response.kvs.first() {
            Some(kv) => Ok(kv.mod_revision),
            None => Err(Error::NotFound(subject.target())),
        }
    }

    /// Whether the stored object is corrupt. Fails if a KMS plugin is unavailable, because intact objects cannot be
    /// decrypted then either.
    async fn is_unreadable(&self, subject: &ResourceRequestContext) -> Result<bool> {
        match self.find(&subject.kind, &subject.namespace, &subject.name).await {
            Ok(Some(stored)) => Ok(stored.live(&subject.kind).is_err()),
            Ok(None) => Err(Error::NotFound(subject.target())),
            Err(Error::Unreadable(reason)) if self.is_kms_outage(&reason).await => {
                Err(Error::Unavailable(format!(
                    "cannot tell whether the object is corrupt while a KMS provider is unavailable: {reason}"
                )))
            }
            Err(Error::Unreadable(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Whether a KMS outage may explain a failed read. The probe alone does not tell, because a plugin can report
    /// itself healthy while its calls time out or are throttled.
    ///
    /// The gRPC code is read from `reason`, because the `Store` seam reports an unreadable value as text, and a plugin
    /// often passes on its backend's code only within its own message.
    async fn is_kms_outage(&self, reason: &str) -> bool {
        let Some(store) = &self.encrypted else { return false };
        quotes_transient_error(reason) || store.encryption().probe_health().await == Some(false)
    }
}
