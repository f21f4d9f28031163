//! The write that approves, signs or fails a CSR.

use crate::runner::{Patch, Plan, Target};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Csr;
use serde_json::{Value, json};
use std::sync::Arc;

/// A CSR that may be approved.
#[derive(Debug)]
pub struct CsrApproval {
    pub(super) request: Arc<Csr>,
    /// The message of the `Approved` condition.
    pub(super) message: &'static str,
}

/// A CSR, and the status with its certificate or its `Failed` condition.
#[derive(Debug)]
pub(crate) struct CsrStatusUpdate {
    pub(super) request: Arc<Csr>,
    pub(super) status: Value,
}

/// Plans to write `status` through a subresource of the CSR.
pub(super) fn patch_csr(request: &Csr, subresource: &'static str, status: &Value) -> Plan {
    // The preconditions keep a decision from reaching another CSR of the same name.
    let meta = &request.metadata;
    let body =
        json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}, "status": status});
    Plan::of(vec![Patch { target: Target::of(request), subresource: Some(subresource), body }.amend()])
}
