//! The attributes of nftables messages, named as in include/uapi/linux/netfilter/nf_tables.h
//! without `NFTA_`.
#![expect(missing_docs, reason = "constants have the kernel's own names")]

pub(crate) const BITWISE_SREG: u16 = 1;
pub(crate) const BITWISE_DREG: u16 = 2;
pub(crate) const BITWISE_LEN: u16 = 3;
pub(crate) const BITWISE_MASK: u16 = 4;
pub(crate) const BITWISE_XOR: u16 = 5;

pub(crate) const BYTEORDER_SREG: u16 = 1;
pub(crate) const BYTEORDER_DREG: u16 = 2;
pub(crate) const BYTEORDER_OP: u16 = 3;
pub(crate) const BYTEORDER_LEN: u16 = 4;
pub(crate) const BYTEORDER_SIZE: u16 = 5;

pub(crate) const CHAIN_NAME: u16 = 3;
pub(crate) const CHAIN_HOOK: u16 = 4;
pub(crate) const CHAIN_POLICY: u16 = 5;
pub(crate) const CHAIN_TYPE: u16 = 7;

pub(crate) const CMP_SREG: u16 = 1;
pub(crate) const CMP_OP: u16 = 2;
pub(crate) const CMP_DATA: u16 = 3;

pub(crate) const COUNTER_PACKETS: u16 = 2;

pub(crate) const CT_DREG: u16 = 1;
pub(crate) const CT_KEY: u16 = 2;

pub(crate) const DATA_VALUE: u16 = 1;
pub(crate) const DATA_VERDICT: u16 = 2;

pub(crate) const DUP_SREG_ADDR: u16 = 1;

pub(crate) const DYNSET_SET_NAME: u16 = 1;
pub(crate) const DYNSET_OP: u16 = 3;
pub(crate) const DYNSET_SREG_KEY: u16 = 4;
pub(crate) const DYNSET_TIMEOUT: u16 = 6;

pub(crate) const EXPR_NAME: u16 = 1;
pub(crate) const EXPR_DATA: u16 = 2;

pub(crate) const FIB_DREG: u16 = 1;
pub(crate) const FIB_RESULT: u16 = 2;
pub(crate) const FIB_FLAGS: u16 = 3;

pub(crate) const FWD_SREG_DEV: u16 = 1;

pub(crate) const HASH_SREG: u16 = 1;
pub(crate) const HASH_DREG: u16 = 2;
pub(crate) const HASH_LEN: u16 = 3;
pub(crate) const HASH_MODULUS: u16 = 4;
pub(crate) const HASH_SEED: u16 = 5;

pub(crate) const HOOK_HOOKNUM: u16 = 1;
pub(crate) const HOOK_PRIORITY: u16 = 2;
pub(crate) const HOOK_DEV: u16 = 3;

pub(crate) const IMMEDIATE_DREG: u16 = 1;
pub(crate) const IMMEDIATE_DATA: u16 = 2;

pub(crate) const LIST_ELEM: u16 = 1;

pub(crate) const LOOKUP_SET: u16 = 1;
pub(crate) const LOOKUP_SREG: u16 = 2;
pub(crate) const LOOKUP_SET_ID: u16 = 4;
pub(crate) const LOOKUP_FLAGS: u16 = 5;

pub(crate) const META_DREG: u16 = 1;
pub(crate) const META_KEY: u16 = 2;
pub(crate) const META_SREG: u16 = 3;

pub(crate) const OBJ_NAME: u16 = 2;
pub(crate) const OBJ_TYPE: u16 = 3;
pub(crate) const OBJ_DATA: u16 = 4;

pub(crate) const OBJREF_IMM_TYPE: u16 = 1;
pub(crate) const OBJREF_IMM_NAME: u16 = 2;

pub(crate) const PAYLOAD_DREG: u16 = 1;
pub(crate) const PAYLOAD_BASE: u16 = 2;
pub(crate) const PAYLOAD_OFFSET: u16 = 3;
pub(crate) const PAYLOAD_LEN: u16 = 4;
pub(crate) const PAYLOAD_SREG: u16 = 5;
pub(crate) const PAYLOAD_CSUM_TYPE: u16 = 6;
pub(crate) const PAYLOAD_CSUM_OFFSET: u16 = 7;
pub(crate) const PAYLOAD_CSUM_FLAGS: u16 = 8;

pub(crate) const REJECT_TYPE: u16 = 1;

pub const RULE_CHAIN: u16 = 2;
pub(crate) const RULE_EXPRESSIONS: u16 = 4;

pub(crate) const SET_DESC_SIZE: u16 = 1;
pub(crate) const SET_NAME: u16 = 2;
pub(crate) const SET_FLAGS: u16 = 3;
pub(crate) const SET_KEY_TYPE: u16 = 4;
pub(crate) const SET_KEY_LEN: u16 = 5;
pub(crate) const SET_DESC: u16 = 9;
pub(crate) const SET_ID: u16 = 10;
pub(crate) const SET_TIMEOUT: u16 = 11;
pub(crate) const SET_GC_INTERVAL: u16 = 12;
pub(crate) const SET_USERDATA: u16 = 13;

pub(crate) const SET_ELEM_KEY: u16 = 1;
pub(crate) const SET_ELEM_FLAGS: u16 = 3;
pub(crate) const SET_ELEM_TIMEOUT: u16 = 4;
pub(crate) const SET_ELEM_EXPIRATION: u16 = 5;
pub(crate) const SET_ELEM_USERDATA: u16 = 6;

pub(crate) const SET_ELEM_LIST_TABLE: u16 = 1;
pub const SET_ELEM_LIST_SET: u16 = 2;
pub(crate) const SET_ELEM_LIST_ELEMENTS: u16 = 3;
pub(crate) const SET_ELEM_LIST_SET_ID: u16 = 4;

pub(crate) const TABLE_NAME: u16 = 1;
pub(crate) const TABLE_FLAGS: u16 = 2;

pub(crate) const VERDICT_CODE: u16 = 1;
pub(crate) const VERDICT_CHAIN: u16 = 2;
