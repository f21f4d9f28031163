//! The rules that only one kind has.

use std::fmt::Debug;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::{Lifecycle, ScalePaths};
use crate::convert::Converter;

/// What a kind does beyond the generic path. Every method has a default that does nothing, so that a kind without rules of
/// its own needs none. Values arrive checked against the schema; metadata is already taken care of by [`super::Kind`].
pub trait Strategy: Send + Sync + Debug {
    /// Fills in what the client left out.
    fn default(&self, _object: &mut Value) {}

    /// Brings a new object into its initial state. The status is already reset.
    fn prepare_create(&self, _object: &mut Value) {}

    /// Restores what an update may not touch. Status and generation are already taken care of.
    fn prepare_update(&self, _new: &mut Value, _old: &Value) {}

    /// Restores what an update of the status may not touch. The specification is already restored.
    fn prepare_status_update(&self, _new: &mut Value, _old: &Value) {}

    /// What is wrong with the object, apart from its metadata.
    fn validate(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// What is wrong with changing `old` to `new`; called besides [`Strategy::validate`].
    ///
    /// It may compare fields as they are. When it complains it is asked again about both objects without what is nothing
    /// to a typed decoder (empty lists, `null`) and with amounts in one form; only what it says again counts.
    fn validate_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// [`Strategy::validate`] for an update, less what may stay wrong because it does not change. `None`: the errors that `old` has
    /// as well may stay.
    #[doc(hidden)]
    fn validate_ratcheting(&self, _new: &Value, _old: &Value) -> Option<Vec<FieldError>> {
        None
    }

    /// What is wrong with the new status.
    fn validate_status_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// What objects look like to whoever owns their fields and merges configurations, if the kind's own schema says less; custom resources
    /// have it from [`kube_api_schema::schema::structural`]. It is asked for with every write, so it has to be at hand.
    fn merged_as(&self) -> Option<SchemaRef> {
        None
    }

    /// What the client should be warned about.
    fn warnings(&self, _object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// Takes out the fields that nobody knows, where [`super::Kind::schema`] does not say it all, and returns where they were. Called for
    /// what clients send, before defaults are filled in.
    fn prune(&self, _object: &mut Value) -> Vec<String> {
        Vec::new()
    }

    /// How objects come and go.
    fn lifecycle(&self) -> Lifecycle {
        Lifecycle::default()
    }

    /// The seconds that an object goes on after its deletion if nobody asks for another time; `None`: it goes at once, whatever is
    /// asked for.
    fn grace(&self, _object: &Value) -> Option<i64> {
        None
    }

    /// Rewrites an object of this version into the one that objects are stored in; `apiVersion` is taken care of. Only called for kinds
    /// that are stored in another version.
    fn write_stored(&self, _object: &mut Value) {}

    /// Rewrites a stored object into this version, likewise.
    fn read_stored(&self, _object: &mut Value) {}

    /// How stored objects are read. 0: as they are. Otherwise [`Strategy::read_stored`] is called in the stored version, too, and all objects
    /// are read again when the number is another.
    fn reading(&self) -> u64 {
        0
    }

    /// Who rewrites objects between the versions of the kind, if code alone cannot: then [`Strategy::write_stored`] and
    /// [`Strategy::read_stored`] are not called, and [`Strategy::reading`] must not be 0. All versions of the kind name the same one.
    fn converter(&self) -> Option<Arc<dyn Converter>> {
        None
    }

    /// What objects look like, as JSON of an OpenAPI schema of version 3, where [`super::Kind::schema`] does not say it all.
    fn open_api(&self) -> Option<&str> {
        None
    }

    /// Where the numbers lie that the subresource `scale` shows.
    fn scale(&self) -> ScalePaths {
        ScalePaths::default()
    }

    /// The `kind` of lists; `None`: the kind's name and `List`.
    fn list_kind(&self) -> Option<&str> {
        None
    }

    /// What clients are told with every answer if nobody should use this version any more.
    fn deprecation(&self) -> Option<&str> {
        None
    }
}

/// The strategy of a kind without rules of its own.
#[derive(Debug, Clone, Copy, Default)]
pub struct Plain;

impl Strategy for Plain {}
