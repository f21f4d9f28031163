//! Host ports of pods.

use k8s_openapi::api::core::v1::Pod;

const EVERYWHERE: &str = "0.0.0.0";

/// Protocol, port and address.
pub(crate) type Port = (String, i32, String);

pub(super) fn of(pod: &Pod) -> Vec<Port> {
    let spec = pod.spec.iter();
    let containers =
        spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let ports = ports.filter_map(|port| {
        let number = port.host_port.filter(|port| *port > 0)?;
        let address = port.host_ip.as_deref().filter(|address| !address.is_empty()).unwrap_or(EVERYWHERE);
        Some((port.protocol.as_deref().unwrap_or("TCP").to_owned(), number, address.to_owned()))
    });
    ports.collect()
}

/// Whether one pod wants a port that another has.
pub(crate) fn clash(wanted: &[Port], taken: &[Port]) -> bool {
    let is_same = |one: &Port, other: &Port| {
        let everywhere = one.2 == EVERYWHERE || other.2 == EVERYWHERE;
        (&one.0, one.1) == (&other.0, other.1) && (everywhere || one.2 == other.2)
    };
    wanted.iter().any(|wanted| taken.iter().any(|taken| is_same(wanted, taken)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn a_port_is_one_protocol_s_at_one_address() {
        let pod = |port: Value| -> Pod {
            let container = json!({"name": "c", "image": "i", "ports": [port]});
            from_value(json!({"spec": {"containers": [container]}})).unwrap()
        };
        let port = |number: i32, protocol: &str, address: &str| {
            pod(json!({"containerPort": 1, "hostPort": number, "protocol": protocol, "hostIP": address}))
        };
        let others = [port(80, "TCP", "10.0.0.1"), port(53, "UDP", "")].map(|pod| of(&pod)).concat();
        for (wanted, expected) in [
            (port(80, "TCP", "10.0.0.1"), true),
            (port(80, "TCP", ""), true),
            (port(80, "TCP", "10.0.0.2"), false),
            (port(80, "UDP", "10.0.0.1"), false),
            (port(53, "UDP", "127.0.0.1"), true),
            (pod(json!({"containerPort": 80})), false),
        ] {
            assert_eq!(clash(&of(&wanted), &others), expected, "{wanted:?}");
        }
    }
}
