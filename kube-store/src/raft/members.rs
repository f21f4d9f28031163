//! Raft group membership.

use std::collections::{BTreeMap, BTreeSet};

use super::codec::{RecordReader, RecordWriter, malformed_record};
use crate::{Precondition, Result};

/// A member's entry in the group's replicated member list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberInfo {
    /// The member ID: never 0, and never reused after removal.
    pub id: u64,
    /// The human-readable name; empty until it is known.
    pub name: String,
    /// The URLs at which peers reach the member.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach the member.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner (non-voting).
    pub learner: bool,
}

impl MemberInfo {
    /// Creates a voter without URLs, as used in an in-process group.
    pub fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }
}

/// A membership change. Several changes are applied as one step: if more than one voter changes, both the old and the
/// new quorum must agree until it completes (joint consensus).
#[doc(alias = "ConfChange")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member, as a learner if its `learner` field is set. Give it an empty disk and start it with
    /// [`BootstrapMode::Join`](super::BootstrapMode).
    Add(MemberInfo),
    /// Promotes a learner that has caught up to a voter.
    Promote(u64),
    /// Updates a member's name and URLs; `learner` is ignored.
    Update(MemberInfo),
    /// Removes a member; it stops when it learns of its removal.
    Remove(u64),
}

/// The current members, and the IDs of removed members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) all: BTreeMap<u64, MemberInfo>,
    pub(crate) removed: BTreeSet<u64>,
}

impl Membership {
    pub(crate) fn new(members: impl IntoIterator<Item = MemberInfo>) -> Self {
        Self {
            all: members.into_iter().map(|member| (member.id, member)).collect(),
            removed: BTreeSet::new(),
        }
    }

    /// Returns the membership after `changes`. Rejects all changes if one is invalid or no voter would remain.
    pub(crate) fn with_changes(&self, changes: &[MemberChange]) -> Result<Self> {
        let mut next = self.clone();
        for change in changes {
            next.apply_change(change)?;
        }
        if next.all.values().any(|member| !member.learner) {
            Ok(next)
        } else {
            Err(Precondition::LastVoter.into())
        }
    }

    fn apply_change(&mut self, change: &MemberChange) -> Result<()> {
        match change {
            MemberChange::Add(member) => {
                let is_id_used = self.all.contains_key(&member.id) || self.removed.contains(&member.id);
                if member.id == 0 || is_id_used {
                    return Err(Precondition::MemberExists(member.id).into());
                }
                self.all.insert(member.id, member.clone());
            }
            MemberChange::Promote(id) => {
                let member = self.member_mut(*id)?;
                if !member.learner {
                    return Err(Precondition::NotLearner(*id).into());
                }
                member.learner = false;
            }
            MemberChange::Update(member) => {
                let old = self.member_mut(member.id)?;
                *old = MemberInfo { learner: old.learner, ..member.clone() };
            }
            MemberChange::Remove(id) => {
                self.member_mut(*id)?;
                self.all.remove(id);
                self.removed.insert(*id);
            }
        }
        Ok(())
    }

    fn member_mut(&mut self, id: u64) -> Result<&mut MemberInfo> {
        self.all.get_mut(&id).ok_or_else(|| Precondition::MemberNotFound(id).into())
    }

    pub(super) fn encode(&self, w: &mut RecordWriter) {
        w.len(self.all.len());
        for member in self.all.values() {
            encode_member(w, member);
        }
        w.len(self.removed.len());
        for id in &self.removed {
            w.u64(*id);
        }
    }

    pub(super) fn decode(r: &mut RecordReader) -> Result<Self> {
        let all = r.list(decode_member)?.into_iter().map(|member| (member.id, member)).collect();
        Ok(Self { all, removed: r.list(RecordReader::u64)?.into_iter().collect() })
    }
}

fn encode_member(w: &mut RecordWriter, member: &MemberInfo) {
    w.u64(member.id);
    w.bytes(member.name.as_bytes());
    for urls in [&member.peer_urls, &member.client_urls] {
        w.list(urls, |w, url| w.bytes(url.as_bytes()));
    }
    w.bool(member.learner);
}

fn decode_member(r: &mut RecordReader) -> Result<MemberInfo> {
    Ok(MemberInfo {
        id: r.u64()?,
        name: r.text()?,
        peer_urls: r.list(RecordReader::text)?,
        client_urls: r.list(RecordReader::text)?,
        learner: r.bool()?,
    })
}

/// The byte that tells membership changes apart. Logs on disk contain it, so a value is never reused.
mod tag {
    pub(super) const ADD: u8 = 0;
    pub(super) const PROMOTE: u8 = 1;
    pub(super) const UPDATE: u8 = 2;
    pub(super) const REMOVE: u8 = 3;
}

pub(super) fn encode_change(w: &mut RecordWriter, change: &MemberChange) {
    match change {
        MemberChange::Add(member) => {
            w.u8(tag::ADD);
            encode_member(w, member);
        }
        MemberChange::Promote(id) => {
            w.u8(tag::PROMOTE);
            w.u64(*id);
        }
        MemberChange::Update(member) => {
            w.u8(tag::UPDATE);
            encode_member(w, member);
        }
        MemberChange::Remove(id) => {
            w.u8(tag::REMOVE);
            w.u64(*id);
        }
    }
}

pub(super) fn decode_change(r: &mut RecordReader) -> Result<MemberChange> {
    Ok(match r.u8()? {
        tag::ADD => MemberChange::Add(decode_member(r)?),
        tag::PROMOTE => MemberChange::Promote(r.u64()?),
        tag::UPDATE => MemberChange::Update(decode_member(r)?),
        tag::REMOVE => MemberChange::Remove(r.u64()?),
        _ => return Err(malformed_record()),
    })
}
