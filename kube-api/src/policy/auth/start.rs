//! Builds the server's authorizer chain.

use std::sync::Arc;

use kube_api_schema::error::Result;
use kube_api_storage::reload::WatchedConfigFile;

use super::chain::{ConstantAuthorizer, PrivilegedGroupAuthorizer, UnionAuthorizer};
use super::files::ReloadableAuthorizer;
use super::node::NodeAuthorizer;
use super::rbac::{self, NoEscalation, RbacAuthorizer, RbacIndex};
use super::step::has_mode;
use super::{AuthorizationMode, AuthorizationStep, Authorizer, SystemAuthorizer};
use crate::catalog::ApiStateReader;
use crate::policy::admission;
use crate::policy::admission::NodeRestriction;

/// Builds the authorizer chain from `steps`, preceded by `custom` if given. Adds the privilege escalation
/// check to admission for [`AuthorizationMode::Rbac`], and NodeRestriction for [`AuthorizationMode::Node`].
/// With a configuration file, the chain follows the file's current contents.
pub(crate) async fn start(
    admission: &mut admission::AdmissionChain,
    reader: &ApiStateReader,
    steps: &[AuthorizationStep],
    custom: Option<Arc<dyn Authorizer>>,
    file: Option<WatchedConfigFile>,
) -> Result<Arc<dyn Authorizer>> {
    if steps.is_empty() {
        return Ok(custom.unwrap_or_else(|| Arc::new(SystemAuthorizer)));
    }

    // `system:masters` comes first, so that no configuration can lock out the server's internal clients.
    let mut chain: Vec<Arc<dyn Authorizer>> = vec![Arc::new(PrivilegedGroupAuthorizer)];
    if let Some(custom) = custom {
        chain.push(custom);
    }
    let fixed_prefix = chain.clone();

    let mut started = Vec::new();
    let mut rbac_index = None;
    for step in steps {
        let mode = match step {
            AuthorizationStep::Mode(mode) => mode,
            AuthorizationStep::Own(custom) => {
                chain.push(Arc::clone(custom));
                continue;
            }
        };
        let authorizer: Arc<dyn Authorizer> = match mode {
            AuthorizationMode::Node => Arc::new(NodeAuthorizer::new(reader)),
            AuthorizationMode::Rbac => {
                let view = reader.synced_view(rbac::KINDS, RbacIndex::new).await?;
                rbac_index = Some(view.clone());
                Arc::new(RbacAuthorizer(view))
            }
            AuthorizationMode::AlwaysAllow => Arc::new(ConstantAuthorizer::Allow),
            AuthorizationMode::AlwaysDeny => Arc::new(ConstantAuthorizer::Deny),
        };
        started.push((*mode, Arc::clone(&authorizer)));
        chain.push(authorizer);
    }

    let authorizer: Arc<dyn Authorizer> = match file {
        None => Arc::new(UnionAuthorizer(chain)),
        Some(file) => ReloadableAuthorizer::start(file, fixed_prefix, started, UnionAuthorizer(chain)),
    };

    if has_mode(steps, AuthorizationMode::Node) {
        // NodeRestriction runs first, so that it sees the node's object before other plugins mutate it.
        admission.plugins.insert(0, Arc::new(NodeRestriction { authorizer: Arc::clone(&authorizer) }));
    }
    if let Some(rbac_index) = rbac_index {
        admission.plugins.push(Arc::new(NoEscalation { authorizer: Arc::clone(&authorizer), rbac_index }));
    }
    Ok(authorizer)
}
