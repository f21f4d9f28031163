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
    assert_eq!(services, ["nowhere", "small"]);

    fixture.apply_plan(&plan);
    let conditions = fixture.conditions("large", "/parents/0/conditions");
    assert_eq!(conditions, ["Accepted=False TooLarge", "ResolvedRefs=False TooLarge"]);
}

#[test]
fn oversized_route_fails_closed_and_keeps_its_hostnames() {
    let admin = json!({"path": {"value": "/admin"}});
    let many_backends = json!([{"matches": [admin], "backendRefs": vec![&backend_refs("admin")[0]; 2000]}]);
    let many_matches = json!([{"matches": vec![&admin; 3000], "backendRefs": backend_refs("admin")}]);

    for (rules, root) in [(many_backends, "root"), (many_matches, "nowhere")] {
        let fixture = GatewayFixture::new([
            gateway(json!([http_listener("web", None)])),
            route("a-root", &["a.test", "b.test"], json!([{"backendRefs": backend_refs("root")}])),
            route("large", &["a.test", "own.test"], rules),
        ]);

        let plan = fixture.plan();
        let requests = ["a.test/admin", "a.test/", "b.test/admin"];
        assert_eq!(requests.map(|it| routed_service(&plan, Method::GET, it)), ["nowhere", root, "root"]);
        assert!(plan.claims.iter().any(|claim| claim.name == "own.test"));

        let refused = Vec::from_iter(plan.refusals.iter().map(|(route, _)| route.name.as_deref()));
        assert_eq!(refused, [Some("large")]);
    }
}
