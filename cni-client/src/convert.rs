use serde_json::{Map, Value};

/// Converts a CNI result to the spec version `version`, which plugins expect for `prevResult`. From 1.0 on,
/// IPs have no `version` field, and interfaces may have fields beyond name, MAC and sandbox. A result without
/// a `cniVersion` is assumed to have the target version.
pub(crate) fn convert_result(mut result: Value, version: &str) -> Value {
    let Some(object) = result.as_object_mut() else { return result };
    let from = object.get("cniVersion").and_then(Value::as_str).unwrap_or(version).to_owned();
    let is_old = |version: &str| version.starts_with("0.");
    match (is_old(&from), is_old(version)) {
        (true, false) => for_each_item(object, "ips", |ip| drop(ip.remove("version"))),
        (false, true) => {
            for_each_item(object, "ips", |ip| {
                let is_ipv6 = ip.get("address").and_then(Value::as_str).is_some_and(|ip| ip.contains(':'));
                ip.insert("version".into(), if is_ipv6 { "6" } else { "4" }.into());
            });
            let known = |name: &str| matches!(name, "name" | "mac" | "sandbox");
            for_each_item(object, "interfaces", |interface| interface.retain(|name, _| known(name)));
        }
        _ => {}
    }
    object.insert("cniVersion".into(), version.into());
    result
}

fn for_each_item(object: &mut Map<String, Value>, list: &str, change: impl Fn(&mut Map<String, Value>)) {
    let items = object.get_mut(list).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter_map(Value::as_object_mut).for_each(change);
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
