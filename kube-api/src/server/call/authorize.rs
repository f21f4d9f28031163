//! Whether the sender may.

use kube_api_schema::error::Result;

use super::arrival::take;
use super::{Arrival, Inner};
use crate::policy::auth::{Attributes, Question, Verdict};

pub(super) async fn step(server: &Inner, arrival: &mut Arrival<'_>) -> Result<()> {
    let attributes = Attributes { user: take(&mut arrival.user)?, info: take(&mut arrival.info)? };
    let question = Question { fields: std::mem::take(&mut arrival.fields), ..Question::new(attributes) };
    let verdict = server.authorizer.judge(&question).await;
    arrival.record.trail.judged(&verdict);
    allowed(&question, &verdict)?;
    (arrival.user, arrival.info) = (Ok(question.attributes.user), Ok(question.attributes.info));
    Ok(())
}

impl Inner {
    /// Asks for a further right of a request that is under way.
    pub(in crate::server) async fn authorize(&self, question: &Question) -> Result<()> {
        allowed(question, &self.authorizer.judge(question).await)
    }
}

fn allowed(question: &Question, verdict: &Verdict) -> Result<()> {
    if verdict.is_allowed() { Ok(()) } else { Err(question.attributes.refusal(verdict.reason())) }
}
