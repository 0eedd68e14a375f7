//! Amounts by resource name, as used by quota: quantities (absent means zero) and limits (absent
//! means unlimited). Also shrinks resources to fit them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::format::parse;
use crate::format::parse::{InvalidValue, ParsedValue};
use crate::resource::Resource;
use crate::resource::value::{Scalar, Value, ValueKind};
use crate::set::Resources;
use crate::types::truncate;

/// A malformed list of quantities or limits.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidQuantities {
    /// Not `name:value`.
    #[error("quantity '{}' needs exactly one ':'", truncate::text(.0))]
    Colon(String),
    /// The value is malformed.
    #[error("invalid value of '{}': {reason}", truncate::text(name))]
    Value {
        /// The resource name.
        name: String,
        /// The parse error.
        reason: InvalidValue,
    },
    /// The value is not a number, or is negative or too large.
    #[error("value '{}' of '{}' is not an amount", truncate::text(text), truncate::text(name))]
    NotScalar {
        /// The resource name.
        name: String,
        /// The value.
        text: String,
    },
    /// A limit is given twice.
    #[error("limit of '{}' is given twice", truncate::text(.0))]
    Duplicate(String),
}

impl Resources {
    /// The sum of all amounts of this name, `None` when there is none. A shared volume
    /// counts once.
    #[must_use]
    pub fn scalar(&self, name: &str) -> Option<Scalar> {
        let named = self.iter().filter(|resource| resource.name == name);
        named.filter_map(|resource| resource.value.as_scalar()).reduce(Scalar::saturating_add)
    }
    /// Returns the total per name. Ranges and sets count their elements; a shared volume counts
    /// once.
    #[must_use]
    pub fn quantities(&self) -> BTreeMap<String, Scalar> {
        let mut sums: BTreeMap<String, Value> = BTreeMap::new();
        for resource in self.iter() {
            let quantity = Value::Scalar(resource.value.quantity());
            sums.entry(resource.name.to_string())
                .and_modify(|sum| *sum = sum.add(&quantity))
                .or_insert(quantity);
        }
        sums.into_iter().map(|(name, sum)| (name, sum.quantity())).collect()
    }
    /// Returns the scalars stripped to name and amount. A shared volume counts once.
    #[must_use]
    pub fn stripped_scalars(&self) -> Self {
        let amounts = self.iter().filter(|resource| resource.value.as_scalar().is_some());
        amounts.map(|r| Resource::plain(r.name.clone(), r.value.clone())).collect()
    }
    /// Kind of value per name.
    #[must_use]
    pub fn kinds(&self) -> BTreeMap<&str, ValueKind> {
        self.iter().map(|resource| (resource.name.as_str(), resource.value.kind())).collect()
    }
}

/// Amounts per name. Never holds a zero.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, Scalar>", into = "BTreeMap<String, Scalar>")]
pub struct Quantities(BTreeMap<String, Scalar>);

impl Quantities {
    /// Parses `cpus:4;mem:512`. Repeated names add up.
    ///
    /// # Errors
    /// Reports the first invalid item.
    pub fn parse(text: &str) -> Result<Self, InvalidQuantities> {
        let mut sum = Self::default();
        for item in items(text) {
            let (name, amount) = item?;
            sum.add(&Self::from(BTreeMap::from([(name, amount)])));
        }
        Ok(sum)
    }
    /// The amount of one name.
    #[must_use]
    pub fn get(&self, name: &str) -> Scalar {
        self.0.get(name).copied().unwrap_or_default()
    }
    /// The amounts by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Scalar)> {
        self.0.iter().map(|(name, amount)| (name.as_str(), *amount))
    }
    /// Returns whether there are no amounts.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    /// Adds; amounts saturate.
    pub fn add(&mut self, other: &Self) {
        for (name, amount) in &other.0 {
            let sum = self.0.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*amount);
        }
    }
    /// Subtracts `other`, removing amounts that reach zero.
    pub fn subtract(&mut self, other: &Self) {
        for (name, subtrahend) in other.iter() {
            let Some(amount) = self.0.get_mut(name) else { continue };
            *amount = amount.saturating_sub(subtrahend);
            if !amount.is_positive() {
                self.0.remove(name);
            }
        }
    }
    /// Whether there is at least as much of everything as in `other`.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        other.iter().all(|(name, amount)| self.get(name) >= amount)
    }
}

impl From<BTreeMap<String, Scalar>> for Quantities {
    fn from(mut amounts: BTreeMap<String, Scalar>) -> Self {
        amounts.retain(|_, amount| amount.is_positive());
        Self(amounts)
    }
}

impl From<Quantities> for BTreeMap<String, Scalar> {
    fn from(quantities: Quantities) -> Self {
        quantities.0
    }
}

impl From<&Resources> for Quantities {
    fn from(resources: &Resources) -> Self {
        resources.quantities().into()
    }
}

/// Upper bounds per name. A limit of zero allows nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Limits(pub BTreeMap<String, Scalar>);

impl Limits {
    /// Parses `cpus:4;mem:0`.
    ///
    /// # Errors
    /// Reports the first invalid or repeated item.
    pub fn parse(text: &str) -> Result<Self, InvalidQuantities> {
        let mut limits = BTreeMap::new();
        for item in items(text) {
            let (name, amount) = item?;
            if limits.insert(name.clone(), amount).is_some() {
                return Err(InvalidQuantities::Duplicate(name));
            }
        }
        Ok(Self(limits))
    }
    /// Returns whether `other` is at least as strict as these limits.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        self.0.iter().all(|(name, limit)| other.0.get(name).is_some_and(|other| other <= limit))
    }
    /// Whether these amounts stay within the limits.
    #[must_use]
    pub fn contains_quantities(&self, quantities: &Quantities) -> bool {
        self.0.iter().all(|(name, limit)| quantities.get(name) <= *limit)
    }
    /// Reduces the limits by `quantities`, stopping at zero.
    pub fn subtract(&mut self, quantities: &Quantities) {
        for (name, subtrahend) in quantities.iter() {
            if let Some(limit) = self.0.get_mut(name) {
                *limit = limit.saturating_sub(subtrahend).max(Scalar::ZERO);
            }
        }
    }
}

fn items(text: &str) -> impl Iterator<Item = Result<(String, Scalar), InvalidQuantities>> {
    text.split(';').filter(|item| !item.is_empty()).map(|item| {
        let (name, text) = item
            .split_once(':')
            .filter(|(_, text)| !text.contains(':'))
            .ok_or_else(|| InvalidQuantities::Colon(item.to_owned()))?;
        let name = name.trim().to_owned();
        match parse::value(text) {
            Err(reason) => Err(InvalidQuantities::Value { name, reason }),
            Ok(ParsedValue::Scalar(number)) => match Scalar::from_f64(number) {
                Some(amount) => Ok((name, amount)),
                None => Err(InvalidQuantities::NotScalar { name, text: text.to_owned() }),
            },
            Ok(ParsedValue::Ranges(_) | ParsedValue::Set(_) | ParsedValue::Text(_)) => {
                Err(InvalidQuantities::NotScalar { name, text: text.to_owned() })
            }
        }
    })
}

impl Resource {
    /// Shrinks the resource to at most `amount`. Returns `None` if it is too large and cannot be
    /// split.
    #[must_use]
    pub fn shrunk_to(&self, amount: Scalar) -> Option<Self> {
        if self.value.quantity() <= amount {
            return Some(self.clone());
        }
        let divisible = amount.is_positive() && !self.shared && !self.is_indivisible();
        (divisible && self.value.as_scalar().is_some())
            .then(|| Self { value: Value::Scalar(amount), ..self.clone() })
    }
}

impl Resources {
    /// Shrinks the set to at most these amounts, dropping names that have none.
    #[must_use]
    pub fn shrunk_to_quantities(&self, target: &Quantities) -> Self {
        let mut remaining = target.clone();
        let mut kept = Self::new();
        for resource in self.iter() {
            if let Some(part) = resource.shrunk_to(remaining.get(&resource.name)) {
                remaining.subtract(&amount_of(&part));
                kept.add(&part);
            }
        }
        kept
    }
    /// Shrinks the set to the limits, keeping names that have none.
    #[must_use]
    pub fn shrunk_to_limits(&self, target: &Limits) -> Self {
        let mut remaining = target.clone();
        let mut kept = Self::new();
        for resource in self.iter() {
            match remaining.0.get(resource.name.as_str()) {
                None => kept.add(resource),
                Some(limit) => {
                    if let Some(part) = resource.shrunk_to(*limit) {
                        remaining.subtract(&amount_of(&part));
                        kept.add(&part);
                    }
                }
            }
        }
        kept
    }
    /// Finds resources that cover `targets`, ignoring reservations. Prefers the same role, then
    /// unreserved resources, then any.
    #[must_use]
    pub fn find(&self, targets: &Self) -> Option<Self> {
        let mut remaining = self.clone();
        let mut found = Self::new();
        for target in targets.iter_with_shares() {
            let part = remaining.find_one(target)?;
            remaining.subtract_all(&part);
            found.add_all(&part);
        }
        Some(found)
    }
    fn find_one(&self, target: &Resource) -> Option<Self> {
        let rank = |resource: &Resource| match resource.reservation_role() {
            role if role == target.reservation_role() => 0,
            None => 1,
            Some(_) => 2,
        };
        let mut candidates: Vec<&Resource> = self.iter().collect();
        candidates.sort_by_key(|resource| rank(resource));
        let mut missing: Self = [target.to_unreserved()].into_iter().collect();
        let mut found = Self::new();
        for candidate in candidates {
            let plain: Self = [candidate.to_unreserved()].into_iter().collect();
            if plain.contains(&missing) {
                let reservations = &candidate.reservations;
                let last = missing
                    .map(|rest| Resource { reservations: reservations.clone(), ..rest.clone() });
                found.add_all(&last);
                return Some(found);
            }
            if missing.contains(&plain) {
                missing.subtract_all(&plain);
                found.add(candidate);
            }
        }
        None
    }
}

fn amount_of(resource: &Resource) -> Quantities {
    BTreeMap::from([(resource.name.to_string(), resource.value.quantity())]).into()
}
