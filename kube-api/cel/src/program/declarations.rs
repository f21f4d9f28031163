//! The environments that Kubernetes declares for admission and for device selectors.

use crate::program::environment::Environment;
use crate::type_system::type_names::QUANTITY;
use crate::type_system::types::{CelTypeKind, Type};

/// The limits of a device in a ResourceSlice.
const MAX_DOMAIN_LENGTH: u64 = 63;
const MAX_ID_LENGTH: u64 = 32;
const MAX_ATTRIBUTES: u64 = 32;
const MAX_ATTRIBUTE_LENGTH: u64 = 64;

impl Environment {
    /// Creates the environment of a device selector, with `cel.bind` and the variable `device`.
    #[must_use]
    pub fn for_device_selectors() -> Self {
        let attribute = Type::new(CelTypeKind::Any).with_max_size(MAX_ATTRIBUTE_LENGTH);
        let capacity = Type::new(CelTypeKind::Opaque(QUANTITY)).with_max_size(0);
        let fields = [
            ("driver", Type::text().with_max_size(MAX_DOMAIN_LENGTH)),
            ("allowMultipleAllocations", Type::bool().with_max_size(1)),
            ("attributes", by_domain_and_id(attribute)),
            ("capacity", by_domain_and_id(capacity)),
        ];
        Self::new().with_bindings().with("device", Type::object("kubernetes.DRADevice", fields))
    }
}

/// Returns the type of a map from domains to maps from IDs to `value`.
fn by_domain_and_id(value: Type) -> Type {
    let by_id = Type::map_of(Type::text().with_max_size(MAX_ID_LENGTH), value).with_max_size(MAX_ATTRIBUTES);
    Type::map_of(Type::text().with_max_size(MAX_DOMAIN_LENGTH), by_id).with_max_size(MAX_ATTRIBUTES)
}

impl Type {
    /// The type of the variable `request` in admission.
    #[must_use]
    pub fn admission_request() -> Self {
        let kind = object("GroupVersionKind", &["group", "version", "kind"], []);
        let resource = object("GroupVersionResource", &["group", "version", "resource"], []);
        let groups = Self::list(Self::text());
        let user = object(
            "UserInfo",
            &["username", "uid"],
            [("groups", groups.clone()), ("extra", Self::map(groups))],
        );

        let fields = [
            ("kind", kind.clone()),
            ("requestKind", kind),
            ("resource", resource.clone()),
            ("requestResource", resource),
            ("userInfo", user),
            ("dryRun", Self::bool()),
            ("options", Self::dynamic()),
        ];
        object(
            "AdmissionRequest",
            &["subResource", "requestSubResource", "name", "namespace", "operation"],
            fields,
        )
    }

    /// The type of the variable `namespaceObject` in admission. As upstream, its `metadata` has `UID` and no `uid`.
    #[must_use]
    pub fn admission_namespace() -> Self {
        let metadata = [
            ("labels", Self::map(Self::text())),
            ("annotations", Self::map(Self::text())),
            ("creationTimestamp", Self::timestamp()),
            ("deletionTimestamp", Self::timestamp()),
            ("deletionGracePeriodSeconds", Self::int()),
            ("generation", Self::int()),
            ("finalizers", Self::list(Self::text())),
        ];
        let strings = ["name", "generateName", "namespace", "UID", "resourceVersion"];
        let metadata = object("NamespaceMetadata", &strings, metadata);

        let transition = [("lastTransitionTime", Self::timestamp())];
        let condition = object("NamespaceCondition", &["status", "type", "message", "reason"], transition);
        let status = object("NamespaceStatus", &["phase"], [("conditions", Self::list(condition))]);
        let spec = object("NamespaceSpec", &[], [("finalizers", Self::list(Self::text()))]);
        object("Namespace", &[], [("metadata", metadata), ("spec", spec), ("status", status)])
    }
}

/// `strings` has the names of the fields that are strings.
fn object<const N: usize>(name: &str, strings: &[&'static str], others: [(&'static str, Type); N]) -> Type {
    let strings = strings.iter().map(|field| (*field, Type::text()));
    Type::object(&format!("kubernetes.{name}"), strings.chain(others))
}
