//! The netlink messages that change an nftables table.

use crate::attribute::AttributeWriter;
use crate::message::{MessageHeader, NetlinkBatch, ProtocolFamily, flags};

/// The nftables netlink subsystem (`NFNL_SUBSYS_NFTABLES`).
pub const SUBSYSTEM: u16 = 10;

// Attribute types (`NFTA_*`). The table's name has the same type in every message.
const TABLE_NAME: u16 = 1;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const RULE_USERDATA: u16 = 7;
const ELEMENT_LIST_SET: u16 = 2;
const ELEMENT_LIST_ELEMENTS: u16 = 3;

/// The type of a comment in a rule's user data, as `nft` reads it.
const USERDATA_COMMENT: u8 = 0;
const MAX_COMMENT_LEN: usize = 126;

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
            out.string(TABLE_NAME, table);
            fill(out);
        });
    }

    /// Deletes the table and its contents. The table must exist.
    pub fn delete_table(&mut self) {
        self.message(NftMessageType::DeleteTable, 0, |_| {});
    }

    pub fn chain(&mut self, name: &str, hook: Option<BaseChainHook>) {
        self.message(NftMessageType::NewChain, flags::CREATE, |out| {
            out.string(CHAIN_NAME, name);
            if let Some(hook) = hook {
                out.nested(CHAIN_HOOK, |out| {
                    out.put_u32(HOOK_NUMBER, hook.number);
                    out.put_u32(HOOK_PRIORITY, hook.priority.cast_unsigned());
                });
                out.string(CHAIN_TYPE, hook.kind);
            }
        });
    }

    /// Appends a rule to a chain. The comment is truncated to 126 bytes, and omitted if it is empty or has
    /// characters that `nft` could parse as syntax.
    pub fn rule(&mut self, chain: &str, comment: &str, expressions: impl FnOnce(&mut AttributeWriter<'_>)) {
        self.message(NftMessageType::NewRule, flags::CREATE | flags::APPEND, |out| {
            out.string(RULE_CHAIN, chain);
            out.nested(RULE_EXPRESSIONS, expressions);

            let is_safe = comment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-./".contains(&byte));
            if is_safe && !comment.is_empty() {
                // User data is a type, a length and a NUL-terminated value.
                let comment = comment.get(..comment.len().min(MAX_COMMENT_LEN)).unwrap_or_default();
                let length = u8::try_from(comment.len() + 1).unwrap_or_default();
                out.bytes(RULE_USERDATA, &[&[USERDATA_COMMENT, length], comment.as_bytes(), &[0]].concat());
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
            out.string(ELEMENT_LIST_SET, map);
            out.nested(ELEMENT_LIST_ELEMENTS, |out| out.raw(encoded));
        });
    }
}
