//! Converts results between versions of the CNI specification.

use serde_json::{Map, Value};

type Object = Map<String, Value>;

/// Converts a CNI result to the spec version `version`, which plugins expect for `prevResult`. From 1.0 on,
/// IPs have no `version` field, and interfaces may have fields beyond name, MAC and sandbox. A result without
/// a `cniVersion` is assumed to have the target version.
pub(crate) fn convert_result(mut result: Value, version: &str) -> Value {
    let Some(object) = result.as_object_mut() else { return result };
    let source_version = object.get("cniVersion").and_then(Value::as_str).unwrap_or(version);

    let is_source_v0 = source_version.starts_with("0.");
    let is_target_v0 = version.starts_with("0.");
    if is_source_v0 && !is_target_v0 {
        upgrade_to_v1(object);
    } else if !is_source_v0 && is_target_v0 {
        downgrade_to_v0(object);
    }

    object.insert("cniVersion".into(), version.into());
    result
}

fn upgrade_to_v1(result: &mut Object) {
    for ip in objects_in(result.get_mut("ips")) {
        ip.remove("version");
    }
}

fn downgrade_to_v0(result: &mut Object) {
    for ip in objects_in(result.get_mut("ips")) {
        let address = ip.get("address").and_then(Value::as_str).unwrap_or_default();
        let ip_version = if address.contains(':') { "6" } else { "4" };
        ip.insert("version".into(), ip_version.into());
    }

    for interface in objects_in(result.get_mut("interfaces")) {
        interface.retain(|field, _| matches!(field.as_str(), "name" | "mac" | "sandbox"));
    }
}

/// Iterates over the objects in a JSON array. Any other value has none.
fn objects_in(list: Option<&mut Value>) -> impl Iterator<Item = &mut Object> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn result_converts_between_cni_versions() {
        let new = |version: &str| {
            json!({"cniVersion": version, "interfaces": [{"name": "eth0", "mac": "a", "sandbox": "/ns"}],
                "ips": [{"address": "10.0.0.2/24", "interface": 0}, {"address": "fd00::2/64"}], "dns": {}})
        };
        let old = |version: &str| {
            let mut result = new(version);
            result["ips"][0]["version"] = "4".into();
            result["ips"][1]["version"] = "6".into();
            result
        };
        for (from, to) in [
            (new("1.0.0"), old("0.4.0")),
            (old("0.3.1"), new("1.1.0")),
            (old("0.4.0"), old("0.3.0")),
            (new("1.1.0"), new("1.0.0")),
            (new("1.0.0"), new("1.0.0")),
        ] {
            let version = to["cniVersion"].as_str().unwrap();
            assert_eq!(convert_result(from.clone(), version), to, "{from} in {version}");
        }
        let mut more = new("1.1.0");
        more["interfaces"][0]["mtu"] = 1500.into();
        assert_eq!(convert_result(more, "0.4.0"), old("0.4.0"));
        assert_eq!(convert_result(json!({"ips": []}), "1.0.0"), json!({"cniVersion": "1.0.0", "ips": []}));
        assert_eq!(convert_result(Value::Null, "1.0.0"), Value::Null);
    }
}
