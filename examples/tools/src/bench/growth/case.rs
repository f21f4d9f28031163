//! One row of the table of cases: the objects to create.

use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Failure;

pub(super) const TABLE: &str = include_str!("cases.yaml");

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
        Ok(())
    }
}

fn instantiate(template: &Value, number: usize) -> Result<DynamicObject, Failure> {
    let text = template.to_string().replace("$N", &number.to_string());
    let text = text.replace("$HUNDRED", &(number / 100).to_string());
    Ok(serde_json::from_str(&text.replace("$IP", &format!("172.16.{}.{}", number / 250, number % 250 + 1)))?)
}

async fn create_all(client: &Client, templates: &[Value], number: usize) -> Result<(), Failure> {
    for template in templates {
        let object = instantiate(template, number)?;
        let kind = GroupVersionKind::try_from(object.types.as_ref().ok_or("an object has no kind")?)?;
        let resource = ApiResource::from_gvk(&kind);
        let api: Api<DynamicObject> = match &object.metadata.namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
            None => Api::all_with(client.clone(), &resource),
        };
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
