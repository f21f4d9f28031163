//! The write that approves, signs or fails a CSR.

use crate::runner::{Patch, Plan, Target};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Csr;
use serde_json::{Value, json};
use std::sync::Arc;

/// A CSR and the update to write to it.
#[derive(Debug)]
pub struct CsrUpdate {
    pub(super) request: Arc<Csr>,
    pub(super) subresource: &'static str,
    pub(super) status: Value,
}

pub(super) fn patch_csr(view: &CsrUpdate) -> Plan {
    let meta = &view.request.metadata;
    let target = Target::of(view.request.as_ref());
    let body = json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}, "status": view.status});
    Plan::of(vec![Patch { target, subresource: Some(view.subresource), body }.amend()])
}
