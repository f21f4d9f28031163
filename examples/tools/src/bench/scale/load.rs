//! The load, modelled on ClusterLoader2: one namespace per 100 nodes, with a quarter of its pods in
//! Deployments of 250, a quarter in Deployments of 30, and the rest in Deployments of 5.

use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};

use super::client::SimulatedClient;
use super::objects::{IMAGE, SIMULATED_LABEL};

/// The pods per node, excluding the DaemonSet's pod.
const PODS_PER_NODE: usize = 29;
/// The `completions` of the Jobs in each namespace.
pub(super) const JOB_COMPLETIONS: [usize; 2] = [5, 30];

/// A Deployment with a ConfigMap and a Secret. One in two has a Service, one in ten mounts both volumes, and
/// one in ten gets a rolling update.
pub(super) struct LoadTestDeployment {
    pub(super) namespace: String,
    number: usize,
    pub(super) replicas: usize,
}

pub(super) fn namespaces(nodes: usize) -> impl Iterator<Item = String> {
    (0..nodes.div_ceil(100)).map(|number| format!("load-{number}"))
}

pub(super) fn apps(nodes: usize) -> Vec<LoadTestDeployment> {
    let of_namespace = |(at, namespace): (usize, String)| {
        let sizes = sizes((nodes - 100 * at).min(100) * PODS_PER_NODE).into_iter().enumerate();
        sizes.map(move |(number, replicas)| LoadTestDeployment {
            namespace: namespace.clone(),
            number,
            replicas,
        })
    };
    namespaces(nodes).enumerate().flat_map(of_namespace).collect()
}

fn sizes(pods: usize) -> Vec<usize> {
    let mut sizes = [vec![250; (pods / 4 + 50) / 250], vec![30; pods / 4 / 30]].concat();
    let rest = pods - sizes.iter().sum::<usize>();
    sizes.extend((0..rest).step_by(5).map(|assigned| (rest - assigned).min(5)));
    sizes
}

impl LoadTestDeployment {
    fn name(&self) -> String {
        format!("app{}", self.number)
    }

    pub(super) fn has_service(&self) -> bool {
        self.number.is_multiple_of(2)
    }

    pub(super) fn is_updated(&self) -> bool {
        self.number.is_multiple_of(10)
    }

    pub(super) fn path(&self) -> String {
        format!("/apis/apps/v1/namespaces/{}/deployments/{}", self.namespace, self.name())
    }

    pub(super) async fn create(&self, client: &SimulatedClient) {
        join_all(self.objects().iter().map(|(path, object)| client.write(Method::POST, path, object))).await;
    }

    /// Returns the app's objects, each with the collection path to create it in.
    fn objects(&self) -> Vec<(String, Value)> {
        let name = self.name();
        let namespace = &self.namespace;
        let core = |plural: &str| format!("/api/v1/namespaces/{namespace}/{plural}");
        let metadata = metadata(&name);
        let data = json!({"settings": "x".repeat(500)});
        let mut all = vec![
            (core("configmaps"), json!({"metadata": metadata, "data": data})),
            (core("secrets"), json!({"metadata": metadata, "stringData": data})),
        ];
        all.extend(self.has_service().then(|| (core("services"), service(&name))));

        let deployments = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        all.push((deployments, deployment(&name, self.replicas, &self.template())));
        all
    }

    fn template(&self) -> Value {
        let name = self.name();
        let mut template = template(&self.name(), "first");
        if self.number % 10 == 1 {
            let [config, secret] = ["config", "secret"].map(|kind| format!("{kind}-{name}"));
            template["spec"]["volumes"] = json!([{"name": config, "configMap": {"name": name}}, {"name": secret, "secret": {"secretName": name}}]);
            template["spec"]["containers"][0]["volumeMounts"] =
                json!([{"name": config, "mountPath": "/config"}, {"name": secret, "mountPath": "/secret"}]);
        }
        template
    }
}

fn metadata(name: &str) -> Value {
    json!({"name": name, "labels": {"group": "load"}})
}

pub(super) fn service(name: &str) -> Value {
    json!({"metadata": metadata(name), "spec": {"selector": {"name": name}, "ports": [{"port": 80}]}})
}

pub(super) fn deployment(name: &str, replicas: usize, template: &Value) -> Value {
    let spec =
        json!({"replicas": replicas, "selector": {"matchLabels": {"name": name}}, "template": template});
    json!({"metadata": metadata(name), "spec": spec})
}

pub(super) fn template(name: &str, wave: &str) -> Value {
    let container =
        json!({"name": "main", "image": IMAGE, "resources": {"requests": {"cpu": "10m", "memory": "10Mi"}}});
    json!({"metadata": {"labels": {"group": "load", "name": name, "wave": wave}},
        "spec": {"nodeSelector": {SIMULATED_LABEL: ""}, "terminationGracePeriodSeconds": 1, "containers": [container]}})
}

pub(super) fn daemon_set() -> Value {
    json!({"metadata": {"name": "daemon"}, "spec": {"selector": {"matchLabels": {"name": "daemon"}}, "template": template("daemon", "daemon")}})
}

pub(super) fn job(completions: usize) -> Value {
    let name = format!("job{completions}");
    let mut template = template(&name, "job");
    template["spec"]["restartPolicy"] = "Never".into();
    json!({"metadata": {"name": name}, "spec": {"completions": completions, "parallelism": completions, "template": template}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployment_replicas_sum_to_pod_target() {
        for nodes in [1, 10, 100, 250, 5000] {
            assert_eq!(apps(nodes).iter().map(|app| app.replicas).sum::<usize>(), nodes * PODS_PER_NODE);
        }
        let count = |size| apps(100).iter().filter(|app| app.replicas == size).count();
        assert_eq!([250, 30, 5].map(count), [3, 24, 286]);
    }
}
