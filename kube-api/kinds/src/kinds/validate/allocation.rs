//! Validates a ResourceClaim's status: its allocation, its consumers and the device statuses that drivers report.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    Forbidden, Include, MaxBytes, MaxItems, OneOf, Required, StrictFormat, Unique, Update, When, With,
};
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, FieldRule, affinity, device, each, formats,
    has, items, names, resource_slice, status, storage, text,
};

pub(super) const STATUS: &[FieldRule] = &[
    ("status.reservedFor", MaxItems(256)),
    ("status.reservedFor[].resource|name|uid", Required("")),
    ("status.reservedFor", Unique("uid")),
    ("status.devices[]", Include(DEVICE)),
    ("status.devices[].conditions", MaxItems(8)),
    ("status.devices[]", Include(status::CONDITIONS)),
    ("status.devices[].data", With(device::validate_data_size)),
    ("status.devices[].networkData", Include(NETWORK_DATA)),
    ("status", With(validate_device_statuses)),
    ("status", When(|status| !has(status, "allocation"), &[("reservedFor", FORBIDDEN_WITHOUT_ALLOCATION)])),
    ("", Update(validate_status_update)),
];

const FORBIDDEN_WITHOUT_ALLOCATION: FieldConstraint =
    Forbidden("may not be specified when `allocated` is not set");
const DEVICE: &[FieldRule] = &[
    ("driver", storage::DRIVER_NAME),
    ("pool", resource_slice::POOL_NAME),
    ("device", StrictFormat(names::dns1123_label)),
    ("shareID", StrictFormat(share_id_errors)),
];
const NETWORK_DATA: &[FieldRule] = &[
    ("interfaceName", MaxBytes(256)),
    ("hardwareAddress", MaxBytes(128)),
    ("ips", MaxItems(16)),
    ("ips[]", StrictFormat(interface_address_errors)),
    ("ips", Unique("")),
];
const ALLOCATION: &[FieldRule] = &[
    ("devices.results", MaxItems(32)),
    ("devices.results[]", Include(DEVICE)),
    ("devices.config", MaxItems(64)),
    ("devices.config[].source", OneOf(&["FromClaim", "FromClass"])),
    ("devices.config[]", Include(device::OPAQUE_CONFIG)),
    ("nodeSelector", With(affinity::validate_node_selector)),
];

fn share_id_errors(id: &str) -> Vec<String> {
    let is_uuid = id.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'));
    formats::error_unless(is_uuid, "must be a lowercase UUID in 8-4-4-4-12 format")
}

fn interface_address_errors(given: &str) -> Vec<String> {
    match formats::parse_cidr(given).map(|found| found.to_string()) {
        None => vec!["must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned()],
        Some(canonical) if canonical != given => vec![format!("must be in canonical form ({canonical:?})")],
        Some(_) => Vec::new(),
    }
}

/// Identifies an allocated device, or one share of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DeviceId<'v> {
    driver: &'v str,
    pool: &'v str,
    device: &'v str,
    share_id: &'v str,
}

impl<'v> DeviceId<'v> {
    /// Reads the ID of an allocation result or of a `status.devices` entry.
    fn of(entry: &'v Value) -> Self {
        Self {
            driver: text(entry, "driver"),
            pool: text(entry, "pool"),
            device: text(entry, "device"),
            share_id: text(entry, "shareID"),
        }
    }

    /// Returns the ID as errors show it.
    fn to_error_value(self) -> Value {
        vec![self.driver, self.pool, self.device, self.share_id].into()
    }
}

/// Removes the `status.devices` entries of deallocated devices, even if the client that deallocates them does not.
pub(in crate::kinds) fn drop_deallocated_device_statuses(new: &mut Value, old: &Value) {
    let mut released = allocated_devices(&old["status"]);
    for result in items(&new["status"]["allocation"]["devices"], "results") {
        released.retain(|id| *id != DeviceId::of(result));
    }

    let Some(Value::Object(status)) = new.get_mut("status") else { return };
    let Some(Value::Array(devices)) = status.get_mut("devices") else { return };
    devices.retain(|device| !released.iter().any(|id| *id == DeviceId::of(device)));
    if devices.is_empty() {
        status.remove("devices");
    }
}

fn allocated_devices(status: &Value) -> BTreeSet<DeviceId<'_>> {
    items(&status["allocation"]["devices"], "results").iter().map(DeviceId::of).collect()
}

/// Validates that each entry of `status.devices` is for an allocated device, and is unique.
fn validate_device_statuses(errors: &mut ErrorList, status: &Value, path: &FieldPath<'_>) {
    let allocated_ids = allocated_devices(status);
    let mut seen = BTreeSet::new();
    for (path, device) in each(status, path, "devices") {
        let id = DeviceId::of(device);
        if !allocated_ids.contains(&id) {
            errors.invalid(&path, id.to_error_value(), "must be an allocated device in the claim");
        }
        if !seen.insert(id) {
            errors.add(FieldError::duplicate(path.child("deviceID"), id.to_error_value()));
        }
    }
}

/// Validates a status update: an allocation can only be set or cleared as a whole, and a claim that is being
/// deleted gets no new consumers.
fn validate_status_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let new_status = &new["status"];
    let old_status = &old["status"];

    if has(new_status, "allocation")
        && has(&new["metadata"], "deletionTimestamp")
        && adds_consumer(new_status, old_status)
    {
        let detail =
            "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.add(FieldError::forbidden("status.reservedFor", detail));
    }

    // An allocation is validated only when it is set, since it cannot change afterwards.
    let path = &FieldPath::new("status.allocation");
    match (&new_status["allocation"], &old_status["allocation"]) {
        (Value::Null, _) => {}
        (allocation, Value::Null) => {
            validate_allocation(&mut errors, allocation, path, &new["spec"]["devices"])
        }
        (allocation, old_allocation) => errors.immutable(allocation, old_allocation, path),
    }
    errors.0
}

fn adds_consumer(new_status: &Value, old_status: &Value) -> bool {
    let old_consumers = items(old_status, "reservedFor");
    items(new_status, "reservedFor").iter().any(|consumer| !old_consumers.contains(consumer))
}

fn validate_allocation(
    errors: &mut ErrorList,
    allocation: &Value,
    path: &FieldPath<'_>,
    device_claim: &Value,
) {
    static CHECKS: LazyLock<CompiledFieldRules> = LazyLock::new(|| CompiledFieldRules::new(ALLOCATION));

    // References to requests need the claim's spec, which the rule table cannot see.
    let devices = &allocation["devices"];
    let devices_path = path.child("devices");
    for (path, result) in each(devices, &devices_path, "results") {
        device::validate_request_reference(errors, &result["request"], &path.child("request"), device_claim);
    }
    for (path, config) in each(devices, &devices_path, "config") {
        for (path, name) in each(config, &path, "requests") {
            device::validate_request_reference(errors, name, &path, device_claim);
        }
    }

    CHECKS.apply(errors, allocation, path);
}
