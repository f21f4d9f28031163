//! Putting the server's authorizer together.

use std::sync::Arc;

use kube_api_schema::error::Result;
use kube_api_storage::reload::Watched;

use super::chain::{Always, Chain, Masters};
use super::files::Changing;
use super::node::NodeAuthorizer;
use super::rbac::{self, NoEscalation, Rbac, Rights};
use super::step::has;
use super::{AuthorizationMode, AuthorizationStep, Authorizer, SystemAuthorizer};
use crate::catalog::Reader;
use crate::policy::admission;
use crate::policy::admission::NodeRestriction;

/// The authorizer of these steps, after `own` if there is one. For [`AuthorizationMode::Rbac`] writes are
/// kept from granting more than their authors have; for [`AuthorizationMode::Node`] nodes are kept from writing what is not
/// theirs. With a file, the steps are those that it says at the moment.
pub(crate) async fn start(
    admission: &mut admission::Chain,
    reader: &Reader,
    steps: &[AuthorizationStep],
    own: Option<Arc<dyn Authorizer>>,
    file: Option<Watched>,
) -> Result<Arc<dyn Authorizer>> {
    if steps.is_empty() {
        return Ok(own.unwrap_or_else(|| Arc::new(SystemAuthorizer)));
    }
    let mut chain: Vec<Arc<dyn Authorizer>> = vec![Arc::new(Masters)];
    chain.extend(own);
    let (first, mut started) = (chain.clone(), Vec::new());
    let mut rights = None;
    for step in steps {
        let mode = match step {
            AuthorizationStep::Mode(mode) => mode,
            AuthorizationStep::Own(own) => {
                chain.push(Arc::clone(own));
                continue;
            }
        };
        let authorizer: Arc<dyn Authorizer> = match mode {
            AuthorizationMode::Node => Arc::new(NodeAuthorizer::new(reader)),
            AuthorizationMode::Rbac => {
                let view = reader.fresh_view(rbac::KINDS, Rights::new).await?;
                rights = Some(view.clone());
                Arc::new(Rbac(view))
            }
            AuthorizationMode::AlwaysAllow => Arc::new(Always::Allow),
            AuthorizationMode::AlwaysDeny => Arc::new(Always::Deny),
        };
        started.push((*mode, Arc::clone(&authorizer)));
        chain.push(authorizer);
    }
    let authorizer: Arc<dyn Authorizer> = match file {
        None => Arc::new(Chain(chain)),
        Some(file) => Changing::follow(file, first, started, Chain(chain)),
    };
    if has(steps, AuthorizationMode::Node) {
        // First, since it looks at what the node has sent and not at what others make of it.
        admission.steps.insert(0, Arc::new(NodeRestriction { authorizer: Arc::clone(&authorizer) }));
    }
    if let Some(rights) = rights {
        admission.steps.push(Arc::new(NoEscalation { authorizer: Arc::clone(&authorizer), rights }));
    }
    Ok(authorizer)
}
