//! Builds kinds from a CRD that the embedding application provides, without storing the CRD.

use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::schema::FieldValidation;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::crd_kinds;
use crate::crd::names::UsedCrdNames;
use crate::crd::{GROUP, PLURAL, conditions};
use crate::kinds::{Kind, Kinds};

impl Kind {
    /// The kind whose objects are the Rust type `T`, as a CustomResourceDefinition describes it. It is
    /// [`Kind::from_crd`]'s, and also refuses with 422 an object that `T` cannot decode, so typed clients can read
    /// whatever is stored.
    ///
    /// `crd` is any value that serializes as a CRD, such as `Bucket::crd()` of any version of kube-rs.
    ///
    /// ```
    /// # mod kube_api { pub use {kube_api_kinds::kinds, kube_api_schema::field}; }
    /// use kube_api::field::FieldError;
    /// use kube_api::kinds::{Kind, Kinds};
    /// use serde_json::json;
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Bucket {
    ///     spec: BucketSpec,
    /// }
    ///
    /// #[derive(serde::Deserialize)]
    /// struct BucketSpec {
    ///     gigabytes: u32,
    /// }
    ///
    /// let spec = json!({"type": "object", "properties": {"gigabytes": {"type": "integer"}}});
    /// let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    /// let crd = json!({"metadata": {"name": "buckets.example.com"}, "spec": {
    ///     "group": "example.com", "scope": "Cluster", "names": {"kind": "Bucket", "plural": "buckets"},
    ///     "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    /// }});
    ///
    /// let buckets = Kind::of::<Bucket>(&crd)?.with_validation(|new: &Bucket, old| {
    ///     let mut errors = Vec::new();
    ///     if old.is_some_and(|old| new.spec.gigabytes < old.spec.gigabytes) {
    ///         errors.push(FieldError::forbidden("spec.gigabytes", "a bucket cannot shrink"));
    ///     }
    ///     errors
    /// });
    ///
    /// let negative = json!({"metadata": {"name": "photos"}, "spec": {"gigabytes": -1}});
    /// assert_eq!(buckets.validate(&negative)[0].path, "spec.gigabytes");
    ///
    /// // Serve it with `ApiServer::builder(store).kinds(kinds)`.
    /// let kinds = Kinds::new([buckets]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails like [`Kind::from_crd`], and with [`Error::BadRequest`] if the CRD serves several versions, since a type
    /// describes one. For those, call [`Kind::with_validation`] on each kind of [`Kind::from_crd`].
    pub fn of<T: DeserializeOwned + 'static>(crd: &impl Serialize) -> Result<Self> {
        let crd = serde_json::to_value(crd).map_err(Error::bad_request)?;
        let Ok([kind]) = <[Self; 1]>::try_from(Self::from_crd(&crd)?) else {
            return Err(Error::bad_request(
                "the CRD serves several versions, and a type describes one: use Kind::from_crd",
            ));
        };
        Ok(kind.with_validation(|_: &T, _| Vec::new()))
    }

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

        // Kinds take their names from `status.acceptedNames`, which no controller fills in for this CRD.
        conditions::reconcile_status(&mut crd, &UsedCrdNames::default(), "");
        let kinds = crd_kinds::build_kinds(Level::default(), &crd, |_, _| None);

        let serves_storage_version =
            kinds.storage.is_some_and(|stored| kinds.served.iter().any(|kind| Arc::ptr_eq(kind, &stored)));
        if !serves_storage_version {
            return Err(Error::bad_request("the storage version of the CRD has to be served"));
        }
        Ok(kinds.served.into_iter().map(Arc::unwrap_or_clone).collect())
    }
}

/// Takes a CRD through the steps of a create request, apart from admission and storage.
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
