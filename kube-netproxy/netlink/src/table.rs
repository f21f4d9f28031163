//! The netlink messages that change an nftables table.

use crate::attribute::AttributeWriter;
use crate::message::{MessageHeader, NetlinkBatch, ProtocolFamily, flags};

/// The nftables netlink subsystem (`NFNL_SUBSYS_NFTABLES`).
pub const SUBSYSTEM: u16 = 10;

/// nftables message types (`NFT_MSG_*`).
#[derive(Debug, Clone, Copy)]
pub enum NftMessageType {
    NewTable = 0,
    GetTable = 1,
    DeleteTable = 2,
    NewChain = 3,
    GetChain = 4,
    DeleteChain = 5,
    NewRule = 6,
    GetRule = 7,
    DeleteRule = 8,
    NewSet = 9,
    NewElements = 12,
    DeleteElements = 14,
    GetGeneration = 16,
}

impl NftMessageType {
    /// Returns the header of a message of this type, for the protocol family `family`.
    pub fn header(self, family: u8, flags: u16) -> MessageHeader {
        MessageHeader { kind: SUBSYSTEM << 8 | self as u16, flags, family }
    }
}

/// The netfilter hook of a base chain, with its chain type and priority.
#[derive(Debug, Clone, Copy)]
pub struct BaseChainHook {
    pub kind: &'static str,
    pub number: u32,
    pub priority: i32,
}

/// Writes the netlink messages for one nftables table into a batch.
#[derive(Debug)]
pub struct TableMessages<'a> {
    pub batch: &'a mut NetlinkBatch,
    pub family: ProtocolFamily,
    pub table: &'a str,
}

impl TableMessages<'_> {
    /// Appends a message. `fill` writes the attributes that follow the table's name.
    pub fn message(
        &mut self,
        operation: NftMessageType,
        extra_flags: u16,
        fill: impl FnOnce(&mut AttributeWriter<'_>),
    ) {
        let table = self.table;
        self.batch.message(operation.header(self.family as u8, extra_flags), |out| {
            out.string(1, table);
            fill(out);
        });
    }

    /// Deletes the table and its contents. The table must exist.
    pub fn delete_table(&mut self) {
        self.message(NftMessageType::DeleteTable, 0, |_| {});
    }

    pub fn chain(&mut self, name: &str, hook: Option<BaseChainHook>) {
        self.message(NftMessageType::NewChain, flags::CREATE, |out| {
            out.string(3, name);
            if let Some(hook) = hook {
                out.nested(4, |out| {
                    out.put_u32(1, hook.number);
                    out.put_u32(2, hook.priority.cast_unsigned());
                });
                out.string(7, hook.kind);
            }
        });
    }

    /// Appends a rule to a chain. The comment is truncated to 126 bytes, and omitted if it is empty or has
    /// characters that `nft` could parse as syntax.
    pub fn rule(&mut self, chain: &str, comment: &str, expressions: impl FnOnce(&mut AttributeWriter<'_>)) {
        self.message(NftMessageType::NewRule, flags::CREATE | flags::APPEND, |out| {
            out.string(2, chain);
            out.nested(4, expressions);
            let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-./".contains(&byte);
            if !comment.is_empty() && comment.bytes().all(is_safe) {
                let comment = comment.get(..comment.len().min(126)).unwrap_or_default();
                let length = u8::try_from(comment.len() + 1).unwrap_or_default();
                out.bytes(7, &[&[0, length], comment.as_bytes(), &[0]].concat());
            }
        });
    }

    /// Adds or deletes elements of one map. `encoded` must be under 64 KiB.
    pub fn elements(&mut self, operation: NftMessageType, map: &str, encoded: &[u8]) {
        let extra_flags = match operation {
            NftMessageType::NewElements => flags::CREATE,
            _ => 0,
        };
        self.message(operation, extra_flags, |out| {
            out.string(2, map);
            out.nested(3, |out| out.raw(encoded));
        });
    }
}
