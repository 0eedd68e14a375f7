//! Decodes bodies that are not one message but contain several: JSON arrays, and transactions.
//! The elements share the limits of one request.

use prost::{Message, Name};

use crate::json::node::{Node, parse};
use crate::json::tables::TABLES;
use crate::json::{JsonError, build, decode};
use crate::limits::{Limit, Meter};

/// Decodes the elements of one request, one after the other.
#[derive(Debug)]
pub struct ElementDecoder {
    meter: Meter,
}

impl ElementDecoder {
    /// Creates a decoder for a body of `bytes` bytes.
    #[must_use]
    pub const fn new(bytes: usize) -> Self {
        Self { meter: Meter::new(bytes) }
    }

    /// Decodes one element, and counts it against `limit`.
    ///
    /// # Errors
    /// As [`decode`](crate::json::decode()), counting the earlier elements too.
    pub fn decode<M: Message + Name + Default>(
        &mut self,
        element: &Node<'_>,
        limit: Limit,
    ) -> Result<M, JsonError> {
        let index = TABLES.index_of::<M>();
        let transcoded = decode::to_wire(&TABLES, index, element, 0)?;
        self.meter.add_element(limit, size_of::<M>());
        self.meter.add_message(index, &transcoded.wire).expect("this codec wrote the bytes");
        self.meter.check()?;
        build(index, transcoded)
    }

    /// Decodes a JSON array of messages.
    ///
    /// # Errors
    /// The first error, with the position of its element unless it concerns the whole array.
    pub fn decode_list<M: Message + Name + Default>(
        &mut self,
        json: &[u8],
        limit: Limit,
    ) -> Result<Vec<M>, (Option<usize>, JsonError)> {
        let elements: Vec<Node<'_>> = parse(json).map_err(|error| (None, error))?;
        limit.check(elements.len()).map_err(|exceeded| (None, exceeded.into()))?;
        let decode = |(position, element)| {
            self.decode(element, limit).map_err(|error| (Some(position), error))
        };
        elements.iter().enumerate().map(decode).collect()
    }
}
