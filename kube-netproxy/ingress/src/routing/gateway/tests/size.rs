use http::Method;
use serde_json::json;

use super::{GatewayFixture, backend_refs, gateway, http_listener, route, routed_service};

#[test]
fn route_beyond_the_share_of_its_namespace_is_refused_alone() {
    let regex = |index| json!({"path": {"type": "RegularExpression", "value": format!("/{index}.*")}});
    let large =
        json!([{"matches": Vec::from_iter((0..100).map(regex)), "backendRefs": backend_refs("large")}]);
    let mut fixture = GatewayFixture::new([
        gateway(json!([http_listener("web", None)])),
        route("large", &["large.test"], large),
        route("small", &["small.test"], json!([{"backendRefs": backend_refs("small")}])),
    ]);

    let plan = fixture.plan();
    let services = ["large.test/1", "small.test/"].map(|request| routed_service(&plan, Method::GET, request));
    assert_eq!(services, ["-", "small"]);

    fixture.apply_plan(&plan);
    let conditions = fixture.conditions("large", "/parents/0/conditions");
    assert_eq!(conditions, ["Accepted=False TooLarge", "ResolvedRefs=False TooLarge"]);
}
