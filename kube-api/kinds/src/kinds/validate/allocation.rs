//! The devices that a claim has got, who uses them, and what their drivers say.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    Forbidden, Like, MaxBytes, MaxItems, OneOf, Required, Text, Unique, Update, When, With,
};
use super::{
    Check, Checks, Errors, Line, Path, affinity, device, device_slice, each, formats, has, items, names,
    status, storage, text,
};

pub(super) const STATUS: &[Line] = &[
    ("status.reservedFor", MaxItems(256)),
    ("status.reservedFor[].resource|name|uid", Required("")),
    ("status.reservedFor", Unique("uid")),
    ("status.devices[]", Like(DEVICE)),
    ("status.devices[]", Like(status::CONDITIONS)),
    ("status.devices[].data", With(device::small)),
    ("status.devices[].networkData", Like(NETWORK)),
    ("status", With(allocated)),
    ("status", When(|status| !has(status, "allocation"), &[("reservedFor", UNALLOCATED)])),
    ("", Update(changes)),
];

const UNALLOCATED: Check = Forbidden("may not be specified when `allocated` is not set");
const DEVICE: &[Line] = &[
    ("driver", storage::DRIVER_NAME),
    ("pool", device_slice::POOL_NAME),
    ("device", Text(names::dns1123_label)),
];
const NETWORK: &[Line] = &[
    ("interfaceName", MaxBytes(256)),
    ("hardwareAddress", MaxBytes(128)),
    ("ips", MaxItems(16)),
    ("ips[]", Text(address)),
    ("ips", Unique("")),
];
const ALLOCATION: &[Line] = &[
    ("devices.results", MaxItems(32)),
    ("devices.results[]", Like(DEVICE)),
    ("devices.config", MaxItems(64)),
    ("devices.config[].source", OneOf(&["FromClaim", "FromClass"])),
    ("devices.config[]", Like(device::OPAQUE)),
    ("nodeSelector", With(affinity::node_selector)),
];

fn address(given: &str) -> Vec<String> {
    match formats::range(given).map(|found| found.to_string()) {
        None => vec!["must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned()],
        Some(right) if right != given => vec![format!("must be in canonical form ({right:?})")],
        Some(_) => Vec::new(),
    }
}

fn identity(device: &Value) -> [&str; 4] {
    ["driver", "pool", "device", "shareID"].map(|key| text(device, key))
}

/// What drivers said about devices goes with them, also when whoever takes them away does not think of it.
pub(in crate::kinds) fn forget_released(new: &mut Value, old: &Value) {
    let mut released = given_devices(&old["status"]);
    for result in items(&new["status"]["allocation"]["devices"], "results") {
        released.retain(|id| *id != identity(result));
    }
    let Some(Value::Object(status)) = new.get_mut("status") else { return };
    let Some(Value::Array(devices)) = status.get_mut("devices") else { return };
    devices.retain(|device| !released.iter().any(|id| *id == identity(device)));
    if devices.is_empty() {
        status.remove("devices");
    }
}

fn given_devices(status: &Value) -> BTreeSet<[&str; 4]> {
    items(&status["allocation"]["devices"], "results").iter().map(identity).collect()
}

/// Drivers speak of the claim's devices, once of each.
fn allocated(errors: &mut Errors, status: &Value, path: &Path<'_>) {
    let known = given_devices(status);
    let mut seen = BTreeSet::new();
    for (path, device) in each(status, path, "devices") {
        let id = identity(device);
        errors.must(&path, id, known.contains(&id), "must be an allocated device in the claim");
        if !seen.insert(id) {
            errors.add(FieldError::duplicate(path.to("deviceID"), id.to_vec()));
        }
    }
}

/// Devices are given at once and taken away at once, and a claim that goes gets no more users.
fn changes(new: &Value, old: &Value) -> Vec<FieldError> {
    let (mut errors, now, then) = (Errors::default(), &new["status"], &old["status"]);
    let is_added = |user: &Value| !items(then, "reservedFor").contains(user);
    if has(now, "allocation")
        && has(&new["metadata"], "deletionTimestamp")
        && items(now, "reservedFor").iter().any(is_added)
    {
        let why = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.add(FieldError::forbidden("status.reservedFor", why));
    }
    let path = &Path::new("status.allocation");
    match (&now["allocation"], &then["allocation"]) {
        (Value::Null, _) => {}
        (now, Value::Null) => given(&mut errors, now, path, &new["spec"]["devices"]),
        (now, then) => errors.immutable(now, then, path),
    }
    errors.0
}

fn given(errors: &mut Errors, allocation: &Value, path: &Path<'_>, asked: &Value) {
    static CHECKS: LazyLock<Checks> = LazyLock::new(|| Checks::new(ALLOCATION));
    let (devices, here) = (&allocation["devices"], path.to("devices"));
    for (path, result) in each(devices, &here, "results") {
        device::reference(errors, &result["request"], &path.to("request"), asked);
    }
    for (path, config) in each(devices, &here, "config") {
        each(config, &path, "requests")
            .for_each(|(path, name)| device::reference(errors, name, &path, asked));
    }
    CHECKS.apply(errors, allocation, path);
}
