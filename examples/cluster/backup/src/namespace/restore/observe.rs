//! Reads the state of the cluster that a restore is planned from.

use std::collections::{HashMap, HashSet};

use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{ApiResource, DynamicObject, ListParams, ObjectMeta};
use kube::core::{GroupVersion, Status};
use kube::discovery::{Scope, pinned_kind};
use kube::{Api, Client, ResourceExt};

use super::facts::{ClusterFacts, TrashEntry, VolumeFacts};
use super::kind::Kind;
use super::source::Source;
use super::version::served_version;
use crate::{Error, Result, TrashListing};

#[derive(Debug, thiserror::Error)]
enum OwnerLookupError {
    #[error("its name or API version is invalid")]
    Invalid,
    #[error("{}", .0.message)]
    Rejected(Box<Status>),
    #[error(transparent)]
    Request(kube::Error),
}

impl From<kube::Error> for OwnerLookupError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Rejected(status),
            error => Self::Request(error),
        }
    }
}

/// Reads the cluster for the restore of `source` as the namespace `target`.
pub(super) struct Observer<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a Source,
    pub(super) target: &'a str,
}

impl Observer<'_> {
    /// Reads the facts about volumes, except for the trash.
    pub(super) async fn volumes(&self) -> Result<VolumeFacts> {
        let mut facts = VolumeFacts::default();
        let namespaces = Api::<Namespace>::all(self.client.clone());
        for name in [self.target, &self.source.name] {
            let namespace = namespaces.get_opt(name).await?;
            if namespace.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_some()) {
                facts.terminating.insert(name.to_owned());
            }
        }
        if self.source.of_kind(Kind::Claim).next().is_none() {
            return Ok(facts);
        }

        // PVs are read first: a PV's claim is older than its binding, so one that is then missing has been deleted.
        let all = ListParams::default();
        let volumes = Api::<PersistentVolume>::all(self.client.clone()).list(&all).await?;
        facts.volumes = volumes.into_iter().map(|volume| (volume.name_any(), volume)).collect();
        facts.claims = Api::<PersistentVolumeClaim>::all(self.client.clone()).list(&all).await?.items;
        Ok(facts)
    }

    /// Reads the remaining facts. The trash must have been listed after `volumes`, since a PV is deleted only once its
    /// data is there.
    pub(super) async fn cluster(
        &self,
        mut volumes: VolumeFacts,
        trash: &TrashListing,
    ) -> Result<ClusterFacts> {
        for deleted in &trash.volumes {
            volumes.trash.push(TrashEntry {
                volume: deleted.stored.name.clone(),
                node: deleted.node.clone(),
                claim: deleted.claim_name(),
            });
        }
        for error in &trash.unreachable {
            let Error::Kubelet { node, .. } = error else {
                return Err(Error::Conflict(format!("the deleted volumes cannot be listed: {error}")));
            };
            volumes.unreachable.insert(node.clone());
        }

        let mut facts = ClusterFacts { volumes, ..ClusterFacts::default() };
        self.read_external_owners(&mut facts).await;
        self.read_objects(&mut facts).await?;

        // Only a dry run gets here while the target is being deleted. It predicts the restore after that.
        if facts.volumes.terminating.contains(self.target) {
            facts.live.clear();
        }
        if self.target != self.source.name {
            let bindings = Api::<ClusterRoleBinding>::all(self.client.clone());
            facts.cluster_role_bindings = bindings.list(&ListParams::default()).await?.items;
        }
        Ok(facts)
    }

    async fn read_objects(&self, facts: &mut ClusterFacts) -> Result<()> {
        let mut lists: HashMap<&ApiResource, HashMap<String, ObjectMeta>> = HashMap::new();

        for (index, saved) in self.source.objects.iter().enumerate() {
            let live = match saved.kind {
                Kind::Transient => None,
                Kind::Namespace => {
                    let namespace = Api::<Namespace>::all(self.client.clone()).get_opt(self.target).await?;
                    namespace.map(|namespace| namespace.metadata)
                }
                _ => {
                    if !lists.contains_key(&saved.resource) {
                        lists.insert(&saved.resource, self.list(&saved.resource, facts).await?);
                    }
                    lists.get_mut(&saved.resource).and_then(|list| list.remove(saved.name()))
                }
            };
            if let Some(live) = live {
                facts.live.insert(index, live);
            }
        }
        Ok(())
    }

    /// Lists a resource in the target namespace, or records why it is unavailable.
    async fn list(
        &self,
        resource: &ApiResource,
        facts: &mut ClusterFacts,
    ) -> Result<HashMap<String, ObjectMeta>> {
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), self.target, resource);
        let plural = &resource.plural;

        let cause = match api.list_metadata(&ListParams::default()).await {
            Ok(list) => return Ok(list.into_iter().map(|live| (live.name_any(), live.metadata)).collect()),
            Err(kube::Error::Api(status)) if status.code == 404 => self.why_not_served(resource).await?,
            Err(kube::Error::Api(status)) if Kind::of(resource) == Kind::Custom => {
                format!("{plural} cannot be listed: {}", status.message)
            }
            Err(error) => return Err(error.into()),
        };
        facts.unavailable.insert(resource.clone(), cause);
        Ok(HashMap::new())
    }

    async fn why_not_served(&self, resource: &ApiResource) -> Result<String> {
        let ApiResource { api_version, plural, version, .. } = resource;
        let remedy = match definition(self.client, resource).await? {
            None => format!("the cluster has no {plural} in {api_version}. Install their CRD"),
            Some(definition) => match served_version(&definition, version) {
                Ok(_) => format!("the CRD of {plural} is not established, or not namespaced. Correct that"),
                Err(error) => error.to_string(),
            },
        };
        Ok(format!("{remedy}, and repeat the restore"))
    }

    async fn read_external_owners(&self, facts: &mut ClusterFacts) {
        let mut seen = HashSet::new();

        for owner in self.source.objects.iter().flat_map(|saved| saved.object.owner_references()) {
            if self.source.find(owner).is_some() || !seen.insert(&owner.uid) {
                continue;
            }
            match self.live_uid(owner).await {
                Ok(Some(uid)) => _ = facts.external_owners.insert(owner.uid.clone(), uid),
                Ok(None) => {}
                Err(error) => _ = facts.unknown_owners.insert(owner.uid.clone(), error.to_string()),
            }
        }
    }

    /// Looks an owner up by name, since it has another UID in a rebuilt cluster.
    async fn live_uid(&self, owner: &OwnerReference) -> Result<Option<String>, OwnerLookupError> {
        // A tenant has written the reference, and must not choose the path of an administrator's request.
        if !is_path_segment(&owner.name) || !owner.api_version.splitn(2, '/').all(is_path_segment) {
            return Err(OwnerLookupError::Invalid);
        }

        let Ok(version) = owner.api_version.parse::<GroupVersion>() else { return Ok(None) };
        let (resource, capabilities) = match pinned_kind(self.client, &version.with_kind(&owner.kind)).await {
            Ok(found) => found,
            Err(kube::Error::Discovery(_)) => return Ok(None),
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
            Err(error) => return Err(error.into()),
        };

        let api: Api<DynamicObject> = match capabilities.scope {
            Scope::Cluster => Api::all_with(self.client.clone(), &resource),
            Scope::Namespaced => Api::namespaced_with(self.client.clone(), self.target, &resource),
        };
        let live = api.get_opt(&owner.name).await?;
        Ok(live.filter(|live| live.metadata.deletion_timestamp.is_none()).and_then(|live| live.uid()))
    }
}

/// Moves custom resources whose stored version is not served to one that is, where that needs no conversion.
pub(super) async fn use_served_versions(client: &Client, source: &mut Source) -> Result<()> {
    let mut definitions = HashMap::new();

    for saved in source.objects.iter_mut().filter(|saved| saved.kind == Kind::Custom) {
        let resource = &mut saved.resource;
        if !definitions.contains_key(resource) {
            definitions.insert(resource.clone(), definition(client, resource).await?);
        }

        if let Some(definition) = &definitions[resource]
            && let Ok(version) = served_version(definition, &resource.version)
        {
            resource.api_version = format!("{}/{version}", resource.group);
            version.clone_into(&mut resource.version);
        }
    }
    Ok(())
}

async fn definition(client: &Client, resource: &ApiResource) -> Result<Option<CustomResourceDefinitionSpec>> {
    let name = format!("{}.{}", resource.plural, resource.group);
    let definition = Api::<CustomResourceDefinition>::all(client.clone()).get_opt(&name).await?;
    Ok(definition.map(|definition| definition.spec))
}

fn is_path_segment(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && !text.contains(['/', '%', '?', '#'])
}
