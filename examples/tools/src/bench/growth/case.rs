//! One row of the table of cases: the objects to create and delete.

use std::time::Duration;

use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::Failure;

pub(super) const TABLE: &str = include_str!("cases.yaml");
/// The longest wait for finalizers after the last deletion.
const FINALIZER_TIMEOUT: Duration = Duration::from_secs(60);

/// See `cases.yaml` for the meaning of the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) count: usize,
    #[serde(default)]
    pub(super) flags: Vec<String>,
    #[serde(default)]
    once: Vec<Value>,
    #[serde(default)]
    each_hundred: Vec<Value>,
    each: Vec<Value>,
    #[serde(default)]
    then_each: Vec<Value>,
}

impl Case {
    /// Returns the cases with these names, or all if there are no names.
    pub(super) fn select(table: &str, names: &[String]) -> Result<Vec<Self>, Failure> {
        let mut table = kube_api_schema::decode::yaml_or_json(table.as_bytes())?.value;
        let mut cases: Vec<Self> = serde_json::from_value(table["cases"].take())?;
        let known: Vec<_> = cases.iter().map(|case| case.name.as_str()).collect();
        if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
            return Err(format!("no case {name}; there are {}", known.join(", ")).into());
        }
        cases.retain(|case| names.is_empty() || names.contains(&case.name));
        Ok(cases)
    }

    pub(super) async fn prepare(&self, client: &Client) -> Result<(), Failure> {
        create_all(client, &self.once, 0).await
    }

    /// Creates the objects one after the other, as `kubectl apply` does, which gives the cluster the least
    /// opportunity to handle several changes at once.
    pub(super) async fn create(&self, client: &Client, count: usize) -> Result<(), Failure> {
        for number in 0..count {
            if number % 100 == 0 {
                create_all(client, &self.each_hundred, number).await?;
            }
            create_all(client, &self.each, number).await?;
        }
        for number in 0..count {
            create_all(client, &self.then_each, number).await?;
        }
        Ok(())
    }

    /// Deletes the repeated objects one after the other, the last template first, and waits until those of the last
    /// repetition are gone.
    pub(super) async fn delete(&self, client: &Client, count: usize) -> Result<(), Failure> {
        let params = DeleteParams::background().grace_period(0);
        for templates in [&self.then_each, &self.each] {
            for number in 0..count {
                for template in templates.iter().rev() {
                    let object = instantiate(template, number)?;
                    match api_of(client, &object)?.delete(&object.name_any(), &params).await {
                        Err(kube::Error::Api(status)) if status.code == 404 => {}
                        deleted => drop(deleted?),
                    }
                }
            }
        }
        for template in self.each.iter().chain(&self.then_each) {
            wait_until_gone(client, &instantiate(template, count.saturating_sub(1))?).await?;
        }
        Ok(())
    }
}

fn instantiate(template: &Value, number: usize) -> Result<DynamicObject, Failure> {
    let text = template.to_string().replace("$N", &number.to_string());
    let text = text.replace("$HUNDRED", &(number / 100).to_string());
    Ok(serde_json::from_str(&text.replace("$IP", &format!("172.16.{}.{}", number / 250, number % 250 + 1)))?)
}

fn api_of(client: &Client, object: &DynamicObject) -> Result<Api<DynamicObject>, Failure> {
    let kind = GroupVersionKind::try_from(object.types.as_ref().ok_or("an object has no kind")?)?;
    let resource = ApiResource::from_gvk(&kind);
    Ok(match &object.metadata.namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    })
}

async fn wait_until_gone(client: &Client, object: &DynamicObject) -> Result<(), Failure> {
    let api = api_of(client, object)?;
    let name = object.name_any();
    let deadline = Instant::now() + FINALIZER_TIMEOUT;
    while api.get_opt(&name).await?.is_some() {
        if Instant::now() > deadline {
            return Err(format!("{name} still exists after its deletion").into());
        }
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

async fn create_all(client: &Client, templates: &[Value], number: usize) -> Result<(), Failure> {
    for template in templates {
        let object = instantiate(template, number)?;
        let api = api_of(client, &object)?;
        api.create(&PostParams::default(), &object).await?;
        if let Some(status) = object.data.get("status") {
            let patch = Patch::Merge(json!({"status": status}));
            api.patch_status(&object.name_any(), &PatchParams::default(), &patch).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_cases_are_selected_by_name() {
        let cases = Case::select(TABLE, &["endpoints".to_owned()]).unwrap();
        let pod = instantiate(&cases[0].each[0], 251).unwrap();
        assert_eq!((cases.len(), pod.name_any()), (1, "p251".to_owned()));
        assert_eq!([&pod.data["spec"]["nodeName"], &pod.data["status"]["podIP"]], ["n2", "172.16.1.2"]);
        assert!(Case::select(TABLE, &["none".to_owned()]).is_err());
    }
}
