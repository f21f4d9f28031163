//! Builds kinds from a CRD that the embedding application provides, without storing the CRD.

use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::schema::FieldValidation;
use serde_json::Value;

use super::crd_kinds;
use crate::crd::names::UsedCrdNames;
use crate::crd::{GROUP, PLURAL, conditions};
use crate::kinds::{Kind, Kinds};

impl Kind {
    /// The kinds that a CustomResourceDefinition describes, one for each served version, for `ApiServer::add_kinds`. They get the validation,
    /// CEL rules, defaults, pruning, printer columns and subresources of custom resources, but no CRD object that a user could delete.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the CRD fails validation, and [`Error::BadRequest`] if it has unknown
    /// fields or a conversion webhook, or does not serve its storage version.
    #[doc(alias = "CustomResourceDefinition")]
    pub fn from_crd(crd: &Value) -> Result<Vec<Self>> {
        let mut crd = default_and_validate(crd.clone())?;
        if text(&crd, "/spec/conversion/strategy") == "Webhook" {
            return Err(Error::bad_request(
                "a CRD with a conversion webhook has to be created through the API",
            ));
        }
        conditions::reconcile_status(&mut crd, &UsedCrdNames::default(), "");
        let kinds = crd_kinds::build_kinds(Level::default(), &crd, |_, _| None);
        if !kinds.storage.is_some_and(|stored| kinds.served.iter().any(|kind| Arc::ptr_eq(kind, &stored))) {
            return Err(Error::bad_request("the storage version of the CRD has to be served"));
        }
        Ok(kinds.served.into_iter().map(Arc::unwrap_or_clone).collect())
    }
}

fn default_and_validate(mut crd: Value) -> Result<Value> {
    let kind = Kinds::builtin().find(GROUP, "v1", PLURAL).ok_or(Error::UnknownResource)?;
    kind.schema.check(&mut crd, &[], FieldValidation::Strict).map_err(Error::bad_request)?;
    kind.default(&mut crd);
    kind.prepare_create(&mut crd);
    let errors = kind.validate(&crd);
    if errors.is_empty() {
        return Ok(crd);
    }
    let group = GROUP.to_owned();
    let name = text(&crd, "/metadata/name").to_owned();
    Err(Error::Invalid { kind: kind.kind.to_string(), group, name, errors })
}
