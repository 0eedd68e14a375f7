//! What the codec must know of each message. The values are printed by `build/tables.rs`.
//! Next: `json/encode.rs`.

use prost::Name;

use crate::limits::Limit;

/// The tables of all messages.
pub(crate) static TABLES: Tables = include!(concat!(env!("OUT_DIR"), "/tables.rs"));

/// Position of a message in [`Tables`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MessageIndex(u16);

/// Position of an enum in [`Tables`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EnumIndex(u16);

/// All messages and enums.
pub(crate) struct Tables {
    /// By name.
    messages: &'static [MessageTable],
    enums: &'static [EnumTable],
}

/// One message.
pub(crate) struct MessageTable {
    name: &'static str,
    /// By number.
    pub(crate) fields: &'static [Field],
    /// The required ones as bits, by their position; none where one has no bit.
    pub(crate) required: Option<u128>,
}

/// One field.
pub(crate) struct Field {
    pub(crate) number: u32,
    pub(crate) name: &'static str,
    /// `"name":`, as printed.
    pub(crate) key: &'static str,
    pub(crate) kind: FieldKind,
    pub(crate) shape: Shape,
    pub(crate) is_required: bool,
    /// JSON that stands for it when unset: its explicit default, unless deprecated.
    pub(crate) default: Option<&'static str>,
    /// Whether answers print it although empty.
    pub(crate) is_printed_empty: bool,
    /// The memory that each value takes outside its message: a list element or a box.
    pub(crate) heap_bytes: usize,
    /// The limit that its values count against.
    pub(crate) limit: Option<Limit>,
}

/// How many values a field has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    One,
    List,
    Map,
}

/// Types that occur in the packages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldKind {
    Double,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Bool,
    String,
    Bytes,
    Enum(EnumIndex),
    Message(MessageIndex),
}

/// One enum: its numbers and their names.
pub(crate) struct EnumTable(&'static [(i32, &'static str)]);

impl Tables {
    /// Where the message stands.
    pub(crate) fn index_of<M: Name>(&self) -> MessageIndex {
        let found = self.messages.binary_search_by_key(&&*M::full_name(), |table| table.name);
        let at = found.ok().and_then(|at| at.try_into().ok());
        MessageIndex(at.expect("the tables have every generated message"))
    }

    pub(crate) fn message(&self, index: MessageIndex) -> &MessageTable {
        &self.messages[usize::from(index.0)]
    }

    pub(crate) fn enumeration(&self, index: EnumIndex) -> &EnumTable {
        &self.enums[usize::from(index.0)]
    }
}

impl MessageTable {
    /// The position in [`MessageTable::fields`]. Of the few names most differ in their length,
    /// so that a look at each costs less than a search.
    pub(crate) fn by_name(&self, name: &str) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// The bit of a field in [`MessageTable::required`]; 0 for one beyond them.
    pub(crate) fn bit(at: usize) -> u128 {
        u32::try_from(at).ok().and_then(|at| 1u128.checked_shl(at)).unwrap_or_default()
    }

    /// The position in [`MessageTable::fields`].
    pub(crate) fn by_number(&self, number: u32) -> Option<usize> {
        self.fields.binary_search_by_key(&number, |field| field.number).ok()
    }
}

impl EnumTable {
    pub(crate) fn number(&self, name: &str) -> Option<i32> {
        self.0.iter().find(|(_, known)| *known == name).map(|(number, _)| *number)
    }

    pub(crate) fn name(&self, number: i32) -> Option<&'static str> {
        self.0.iter().find(|(known, _)| *known == number).map(|(_, name)| *name)
    }
}
