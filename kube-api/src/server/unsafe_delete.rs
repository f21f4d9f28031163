//! Validates and authorizes the delete option `ignoreStoreReadErrorWithClusterBreakingPotential`.

use kube_api_http::request::{DeleteOptions, Verb};
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGate;

use super::ApiServerState;
use super::call::ApiRequest;
use crate::policy::auth::Request;
use crate::registry::{ResourceRequestContext, WriteResult};

/// The verb that the user needs in addition to `delete`.
const VERB: &str = "unsafe-delete-ignore-read-errors";
/// The annotation that marks the audit event of an unsafe deletion, even of one that is not authorized.
const AUDIT_ANNOTATION: &str = "apiserver.k8s.io/unsafe-delete-ignore-read-error";

impl ApiServerState {
    /// Whether the option is set. It is ignored while its feature gate is disabled.
    pub(super) fn is_unsafe_delete(&self, options: &DeleteOptions) -> bool {
        options.ignores_read_errors
            && self.registry.has_gate(BehaviorGate::AllowUnsafeMalformedObjectDeletion)
    }

    pub(super) async fn unsafe_delete(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        options: &DeleteOptions,
    ) -> Result<WriteResult> {
        if let Some(other) = conflicting_option(options, self.registry.level()) {
            return Err(invalid_option(&format!("cannot be set together with .{other}")));
        }
        subject.recorder.annotate(AUDIT_ANNOTATION.to_owned(), String::new());

        let mut info = call.info.clone();
        info.verb = Verb::Http(VERB.to_owned());
        self.authorize(&Request::new(call.user.clone(), info)).await?;
        self.registry.delete_unreadable(subject, options.dry_run).await
    }
}

/// Returns an option that cannot be honored without reading the object.
fn conflicting_option(options: &DeleteOptions, level: Level) -> Option<&'static str> {
    if options.dry_run && level < Level::V1_37 {
        Some("dryRun")
    } else if options.propagation.is_some() {
        Some("propagationPolicy")
    } else if options.orphan.is_some() {
        Some("orphanDependents")
    } else if options.grace.is_some() {
        Some("gracePeriodSeconds")
    } else if options.uid.is_some() || options.version.is_some() {
        Some("preconditions")
    } else {
        None
    }
}

/// Returns the error for a request that must not set the option.
pub(super) fn invalid_option(detail: &str) -> Error {
    Error::Invalid {
        kind: "DeleteOptions".to_owned(),
        group: "meta.k8s.io".to_owned(),
        name: String::new(),
        errors: vec![FieldError::invalid(DeleteOptions::IGNORE_READ_ERRORS, true, detail)],
    }
}
