//! Writes a message field by field, as protobuf or as JSON, without building it first. Who holds a
//! pen names the fields in the order of their numbers; then the bytes are those of prost and of
//! `json.rs`. Must not know any message. Next: `convert/shown.rs`.

use std::collections::BTreeMap;

use prost::Name;
use prost::encoding::{btree_map, message, string};

use crate::fields::{put_delimited, put_fixed64, put_nested, put_varint};
use crate::json::{self, scalar};

/// The number of a field and its name.
pub(crate) type Field = (u32, &'static str);

/// What writes the fields of one message. Its methods are inlined, so that names are constants.
pub(crate) trait Pen: Sized {
    fn text(&mut self, field: Field, text: &str);
    fn bytes(&mut self, field: Field, bytes: &[u8]);
    fn double(&mut self, field: Field, number: f64);
    fn number(&mut self, field: Field, number: u64);
    fn flag(&mut self, field: Field, flag: bool);
    fn enumerator(&mut self, field: Field, value: (i32, &'static str));
    fn message(&mut self, field: Field, write: impl FnOnce(&mut Self));
    /// A list of messages.
    fn list<T>(
        &mut self,
        field: Field,
        elements: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut Self),
    );
    /// A list of messages that are there already.
    fn built_list(&mut self, field: Field, messages: &[impl Name]);
    /// The same by name.
    fn built_map<M: Name + Default + PartialEq>(&mut self, field: Field, map: &BTreeMap<String, M>);
    /// A message that is there already.
    fn built(&mut self, field: Field, message: Option<&impl Name>);

    #[inline(always)]
    fn optional_text(&mut self, field: Field, text: Option<&str>) {
        if let Some(text) = text {
            self.text(field, text);
        }
    }

    /// A message whose only field is a text.
    #[inline(always)]
    fn id(&mut self, field: Field, id: Option<&str>) {
        if let Some(id) = id {
            self.message(field, |pen| pen.text((1, "value"), id));
        }
    }
}

/// Appends protobuf.
pub(crate) struct Wire(pub(crate) Vec<u8>);

impl AsMut<Vec<u8>> for Wire {
    fn as_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl Pen for Wire {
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
    fn list<T>(
        &mut self,
        field: Field,
        elements: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut Self),
    ) {
        for element in elements {
            self.message(field, |pen| write(element, pen));
        }
    }
    fn built_list(&mut self, field: Field, messages: &[impl Name]) {
        message::encode_repeated(field.0, messages, &mut self.0);
    }
    fn built_map<M: Name + Default + PartialEq>(
        &mut self,
        field: Field,
        map: &BTreeMap<String, M>,
    ) {
        let (key, key_len) = (string::encode, string::encoded_len);
        let (value, value_len) = (message::encode, message::encoded_len);
        btree_map::encode(key, key_len, value, value_len, field.0, map, &mut self.0);
    }
    #[inline(always)]
    fn built(&mut self, field: Field, message: Option<&impl Name>) {
        if let Some(message) = message {
            message::encode(field.0, message, &mut self.0);
        }
    }
}

/// Appends JSON. Every value is followed by a comma, which a closing bracket replaces.
pub(crate) struct Json(pub(crate) Vec<u8>);

impl Json {
    /// An object and its comma.
    #[inline(always)]
    pub(crate) fn object(&mut self, write: impl FnOnce(&mut Self)) {
        self.0.push(b'{');
        write(self);
        self.close(b'}');
    }

    #[inline(always)]
    fn key(&mut self, (_, name): Field) {
        self.0.reserve(name.len() + 3);
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    #[inline(always)]
    fn member(&mut self, field: Field, print: impl FnOnce(&mut Vec<u8>)) {
        self.key(field);
        print(&mut self.0);
        self.0.push(b',');
    }

    #[inline(always)]
    fn close(&mut self, bracket: u8) {
        self.0.pop_if(|last| *last == b',');
        self.0.extend_from_slice(&[bracket, b',']);
    }
}

impl Pen for Json {
    #[inline(always)]
    fn text(&mut self, field: Field, text: &str) {
        self.member(field, |out| scalar::text(text.as_bytes(), out));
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
        self.member(field, |out| scalar::quoted(name.as_bytes(), out));
    }
    #[inline(always)]
    fn message(&mut self, field: Field, write: impl FnOnce(&mut Self)) {
        self.key(field);
        self.object(write);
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
            self.key(field);
            self.0.push(b'[');
            for element in elements {
                self.object(|pen| write(element, pen));
            }
            self.close(b']');
        }
    }
    fn built_list(&mut self, field: Field, messages: &[impl Name]) {
        self.list(field, messages, |message, pen| {
            let object = json::encode(message);
            pen.0.extend_from_slice(&object[1..object.len() - 1]);
        });
    }
    fn built_map<M: Name + Default + PartialEq>(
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
    fn built(&mut self, field: Field, message: Option<&impl Name>) {
        if let Some(message) = message {
            self.member(field, |out| out.extend(json::encode(message)));
        }
    }
}
