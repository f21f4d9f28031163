//! Refuses to grow a namespace whose objects have taken their share of the components' memory.

use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::decoded_size;
use kube_api_storage::stored::StoredObject;

use super::{Registry, ResourceRequestContext};

/// The growth that an update may always have. It is enough for a finalizer and the entry of its field manager.
const SMALL_GROWTH: u32 = 4 << 10;

impl Registry {
    /// Rejects a write that adds to a full namespace. `new` is the JSON that replaces `stored`.
    pub(super) fn check_namespace_limit(
        &self,
        subject: &ResourceRequestContext,
        stored: Option<&StoredObject>,
        new: &[u8],
    ) -> Result<()> {
        // Statuses and bindings pass, so that existing pods run and can be deleted.
        if matches!(subject.subresource.as_str(), "status" | "binding") {
            return Ok(());
        }
        let sizes = self.shared_catalog.decoded_sizes();
        if !sizes.is_full(&subject.namespace) {
            return Ok(());
        }

        let allowed_size = match stored {
            Some(stored) => decoded_size(&subject.kind, &stored.bytes).saturating_add(SMALL_GROWTH),
            None => 0,
        };
        if decoded_size(&subject.kind, new) <= allowed_size {
            return Ok(());
        }

        let limit_mib = sizes.limit() >> 20;
        let detail = format!(
            "the objects of namespace {} take {limit_mib} MiB once decoded, a quarter of the machine's memory: \
             delete some",
            subject.namespace,
        );
        Err(Error::forbidden(subject.target(), detail))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use http::Request;
    use http_body_util::BodyExt;
    use k8s_openapi::api::core::v1::{Container, EphemeralContainer, PersistentVolumeClaim, Volume};
    use kube_api_kinds::kinds::Kinds;
    use kube_store::MemoryStore;
    use serde_json::{Value, json};
    use tower::ServiceExt;

    use crate::{ApiServer, Body, Config, User};

    const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const FULL_NAMESPACES: &str = "/debug/storage/full-namespaces";

    async fn call(server: &ApiServer, method: &str, path: &str, body: Value) -> (u16, Value) {
        // With paused time, this ends once the watch caches are idle.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        let request = request.body(Body::from(body.to_string())).unwrap();
        let response = server.as_user(User::admin()).oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        (status, serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap())
    }

    fn config_map(name: &str, keys: usize) -> Value {
        json!({"metadata": {"name": name}, "data": Value::from_iter((0..keys).map(|key| (format!("k{key}"), "")))})
    }

    #[test]
    fn decoded_size_covers_large_list_items() {
        let kind = Arc::clone(Kinds::builtin().find("apps", "v1", "statefulsets").unwrap());
        for (list, item_bytes) in [
            ("volumes", size_of::<Volume>()),
            ("containers", size_of::<Container>()),
            ("initContainers", size_of::<Container>()),
            ("ephemeralContainers", size_of::<EphemeralContainer>()),
            ("volumeClaimTemplates", size_of::<PersistentVolumeClaim>()),
        ] {
            let object = json!({list: vec![json!({"name": "a"}); 1000]});
            let estimate = super::decoded_size(&kind, object.to_string().as_bytes()) as usize / 1000;
            assert!((item_bytes..2 * item_bytes).contains(&estimate), "{list}: {estimate} for {item_bytes}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn namespace_limit_refuses_growth_of_that_namespace_until_objects_are_deleted() {
        let config = Config { memory_bytes: 4 << 20, ..Config::default() };
        let server = ApiServer::builder(Arc::new(MemoryStore::new())).config(config).build().await.unwrap();
        assert_eq!(call(&server, "POST", CONFIG_MAPS, config_map("small", 1)).await.0, 201);
        assert_eq!(call(&server, "GET", FULL_NAMESPACES, json!({})).await.1, json!([]));
        assert_eq!(call(&server, "POST", CONFIG_MAPS, config_map("dense", 10_000)).await.0, 201);

        let (status, refusal) = call(&server, "POST", CONFIG_MAPS, config_map("next", 1)).await;
        assert_eq!(status, 403);
        assert!(refusal["message"].as_str().unwrap().contains("namespace default take 1 MiB"), "{refusal}");
        assert_eq!(call(&server, "GET", FULL_NAMESPACES, json!({})).await.1, json!(["default"]));

        let small = format!("{CONFIG_MAPS}/small");
        assert_eq!(call(&server, "PUT", &small, config_map("small", 5)).await.0, 200);
        assert_eq!(call(&server, "PUT", &small, config_map("small", 500)).await.0, 403);
        let elsewhere = "/api/v1/namespaces/kube-public/configmaps";
        assert_eq!(call(&server, "POST", elsewhere, config_map("next", 1)).await.0, 201);

        assert_eq!(call(&server, "DELETE", &format!("{CONFIG_MAPS}/dense"), json!({})).await.0, 200);
        assert_eq!(call(&server, "POST", CONFIG_MAPS, config_map("next", 1)).await.0, 201);
    }
}
