//! A streaming serializer that writes a message field by field, as protobuf or JSON, without
//! building it first. If the caller writes fields in number order, the output equals that of prost
//! and of the `json` module. `convert::render` uses it.
//!
//! Building the messages first makes `/state` 1.6 times and GET_STATE nearly 3 times as slow
//! (`holdfast bench agents --count 5000 --reservations 0 --tasks 20`).

use std::collections::BTreeMap;

use prost::Name;
use prost::encoding::{btree_map, message, string};

use crate::fields::{put_delimited, put_fixed64, put_nested, put_sized, put_varint, put_wrapped};
use crate::json::{self, scalar};

/// The number of a field and its name.
pub(crate) type Field = (u32, &'static str);

/// Maximum length of a field name with its JSON punctuation.
const KEY_BYTES_MAX: usize = 48;

/// Writes the fields of one message. The methods are inlined, so that field names become constants.
pub(crate) trait MessageWriter: AsMut<Vec<u8>> + Sized {
    fn text(&mut self, field: Field, text: &str);
    fn bytes(&mut self, field: Field, bytes: &[u8]);
    fn double(&mut self, field: Field, number: f64);
    fn number(&mut self, field: Field, number: u64);
    fn flag(&mut self, field: Field, flag: bool);
    fn enumerator(&mut self, field: Field, value: (i32, &'static str));
    fn message(&mut self, field: Field, write: impl FnOnce(&mut Self));
    /// Writes a message whose only field is the string `value`.
    fn id(&mut self, field: Field, id: Option<&str>);
    /// Writes a list of messages.
    fn list<T>(
        &mut self,
        field: Field,
        elements: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut Self),
    );
    /// Writes a list of prebuilt messages.
    fn prebuilt_list(&mut self, field: Field, messages: &[impl Name]);
    /// Writes a map of prebuilt messages.
    fn prebuilt_map<M: Name + Default + PartialEq>(
        &mut self,
        field: Field,
        map: &BTreeMap<String, M>,
    );
    /// Writes a prebuilt message.
    fn prebuilt(&mut self, field: Field, message: Option<&impl Name>);

    #[inline(always)]
    fn optional_text(&mut self, field: Field, text: Option<&str>) {
        if let Some(text) = text {
            self.text(field, text);
        }
    }
}

/// Appends protobuf.
pub(crate) struct ProtobufWriter(pub(crate) Vec<u8>);

impl AsMut<Vec<u8>> for ProtobufWriter {
    fn as_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl ProtobufWriter {
    /// Appends what `write` writes.
    pub(crate) fn append(out: &mut Vec<u8>, write: impl FnOnce(&mut Self)) {
        let mut writer = Self(std::mem::take(out));
        write(&mut writer);
        *out = writer.0;
    }

    /// Writes about `bytes` bytes of fields, nested in the message fields of `path`, outermost
    /// first.
    pub(crate) fn within(&mut self, path: &[u32], bytes: usize, write: impl FnOnce(&mut Self)) {
        match path.split_first() {
            Some((outer, rest)) => {
                put_sized(*outer, bytes, self, |writer| writer.within(rest, bytes, write));
            }
            None => write(self),
        }
    }
}

impl MessageWriter for ProtobufWriter {
    #[inline(always)]
    fn text(&mut self, field: Field, text: &str) {
        self.bytes(field, text.as_bytes());
    }
    #[inline(always)]
    fn bytes(&mut self, field: Field, bytes: &[u8]) {
        put_delimited(field.0, bytes, &mut self.0);
    }
    #[inline(always)]
    fn double(&mut self, field: Field, number: f64) {
        put_fixed64(field.0, number.to_bits(), &mut self.0);
    }
    #[inline(always)]
    fn number(&mut self, field: Field, number: u64) {
        put_varint(field.0, number, &mut self.0);
    }
    #[inline(always)]
    fn flag(&mut self, field: Field, flag: bool) {
        self.number(field, flag.into());
    }
    #[inline(always)]
    fn enumerator(&mut self, field: Field, (number, _): (i32, &'static str)) {
        self.number(field, i64::from(number).cast_unsigned());
    }
    #[inline(always)]
    fn message(&mut self, field: Field, write: impl FnOnce(&mut Self)) {
        put_nested(field.0, self, write);
    }
    #[inline(always)]
    fn id(&mut self, field: Field, id: Option<&str>) {
        if let Some(id) = id {
            put_wrapped(field.0, id.as_bytes(), &mut self.0);
        }
    }
    #[inline(always)]
    fn list<T>(
        &mut self,
        field: Field,
        elements: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut Self),
    ) {
        for element in elements {
            self.message(field, |writer| write(element, writer));
        }
    }
    fn prebuilt_list(&mut self, field: Field, messages: &[impl Name]) {
        message::encode_repeated(field.0, messages, &mut self.0);
    }
    fn prebuilt_map<M: Name + Default + PartialEq>(
        &mut self,
        field: Field,
        map: &BTreeMap<String, M>,
    ) {
        let (key, key_len) = (string::encode, string::encoded_len);
        let (value, value_len) = (message::encode, message::encoded_len);
        btree_map::encode(key, key_len, value, value_len, field.0, map, &mut self.0);
    }
    #[inline(always)]
    fn prebuilt(&mut self, field: Field, message: Option<&impl Name>) {
        if let Some(message) = message {
            message::encode(field.0, message, &mut self.0);
        }
    }
}

/// Appends JSON. Every value is followed by a comma, which a closing bracket replaces.
pub(crate) struct JsonWriter(Vec<u8>);

impl AsMut<Vec<u8>> for JsonWriter {
    fn as_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl JsonWriter {
    /// Appends what `write` writes, without its last comma.
    pub(crate) fn append(out: &mut Vec<u8>, write: impl FnOnce(&mut Self)) {
        let (begin, mut writer) = (out.len(), Self(std::mem::take(out)));
        write(&mut writer);
        *out = writer.0;
        if out.len() > begin {
            out.pop();
        }
    }

    /// Writes a member with serde.
    pub(crate) fn value(&mut self, field: Field, value: &impl serde::Serialize) {
        self.member(field, |out| scalar::plain(value, out));
    }

    /// Writes an array of objects, even if it is empty.
    #[inline(always)]
    pub(crate) fn array<T>(
        &mut self,
        field: Field,
        elements: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut Self),
    ) {
        self.key(field, b"[");
        for element in elements {
            self.object(|writer| write(element, writer));
        }
        self.close(b']');
    }

    /// An object and its comma.
    #[inline(always)]
    pub(crate) fn object(&mut self, write: impl FnOnce(&mut Self)) {
        self.0.push(b'{');
        write(self);
        self.close(b'}');
    }

    /// Writes a key and the start of its value directly into the output. Assembling them in a
    /// temporary would cause a store-forwarding stall.
    #[inline(always)]
    fn key(&mut self, (_, name): Field, opening: &[u8]) {
        let (begin, colon) = (self.0.len(), name.len() + 2);
        self.0.extend_from_slice(&[b'"'; KEY_BYTES_MAX][..=colon + opening.len()]);
        let key = &mut self.0[begin..];
        key[1..=name.len()].copy_from_slice(name.as_bytes());
        key[colon] = b':';
        key[colon + 1..][..opening.len()].copy_from_slice(opening);
    }

    #[inline(always)]
    fn member(&mut self, field: Field, print: impl FnOnce(&mut Vec<u8>)) {
        self.key(field, b"");
        print(&mut self.0);
        self.0.push(b',');
    }

    #[inline(always)]
    fn close(&mut self, bracket: u8) {
        self.0.pop_if(|last| *last == b',');
        self.0.extend_from_slice(&[bracket, b',']);
    }
}

impl MessageWriter for JsonWriter {
    #[inline(always)]
    fn text(&mut self, field: Field, text: &str) {
        self.key(field, b"\"");
        scalar::unquoted_text(text.as_bytes(), &mut self.0);
        self.0.extend_from_slice(b"\",");
    }
    #[inline(always)]
    fn bytes(&mut self, field: Field, bytes: &[u8]) {
        self.member(field, |out| scalar::bytes(bytes, out));
    }
    #[inline(always)]
    fn double(&mut self, field: Field, number: f64) {
        self.member(field, |out| scalar::double(number, out));
    }
    #[inline(always)]
    fn number(&mut self, field: Field, number: u64) {
        self.member(field, |out| scalar::plain(&number, out));
    }
    #[inline(always)]
    fn flag(&mut self, field: Field, flag: bool) {
        self.member(field, |out| scalar::plain(&flag, out));
    }
    #[inline(always)]
    fn enumerator(&mut self, field: Field, (_, name): (i32, &'static str)) {
        self.key(field, b"\"");
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\",");
    }
    #[inline(always)]
    fn message(&mut self, field: Field, write: impl FnOnce(&mut Self)) {
        self.key(field, b"{");
        write(self);
        self.close(b'}');
    }
    #[inline(always)]
    fn id(&mut self, field: Field, id: Option<&str>) {
        if let Some(id) = id {
            self.key(field, br#"{"value":""#);
            scalar::unquoted_text(id.as_bytes(), &mut self.0);
            self.0.extend_from_slice(b"\"},");
        }
    }
    #[inline(always)]
    fn list<T>(
        &mut self,
        field: Field,
        elements: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut Self),
    ) {
        let mut elements = elements.into_iter().peekable();
        if elements.peek().is_some() {
            self.array(field, elements, write);
        }
    }
    fn prebuilt_list(&mut self, field: Field, messages: &[impl Name]) {
        self.list(field, messages, |message, writer| {
            let object = json::encode(message);
            writer.0.extend_from_slice(&object[1..object.len() - 1]);
        });
    }
    fn prebuilt_map<M: Name + Default + PartialEq>(
        &mut self,
        field: Field,
        map: &BTreeMap<String, M>,
    ) {
        if map.is_empty() {
            return;
        }
        self.message(field, |Self(out)| {
            for (name, message) in map {
                scalar::text(name.as_bytes(), out);
                out.push(b':');
                out.extend(json::encode(message));
                out.push(b',');
            }
        });
    }
    #[inline(always)]
    fn prebuilt(&mut self, field: Field, message: Option<&impl Name>) {
        if let Some(message) = message {
            self.member(field, |out| out.extend(json::encode(message)));
        }
    }
}
