//! Compares results: sets by mutual containment and size, texts ignoring element order, and amounts
//! rounded to thousandths.

use std::collections::BTreeMap;
use std::fmt::Debug;

use resources::format::wire::ResourceForm;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::set::Resources;
use serde_json::Value;

pub(crate) type Outcome = Result<(), String>;

/// Checks equality, reporting both values on a mismatch.
pub(crate) fn check_eq<T: PartialEq + Debug>(actual: &T, expected: &T) -> Outcome {
    if actual == expected {
        return Ok(());
    }
    Err(format!("got {actual:?}, expected {expected:?}"))
}

/// Compares with the expected set, and with its size if the case gives one.
pub(crate) fn check_set_eq(actual: &Resources, expect: &Value) -> Outcome {
    if let Some(list) = expect.get("resources") {
        let forms = forms(list)?.into_iter().map(Resource::try_from);
        let expected: Result<Resources, _> = forms.collect();
        let expected = expected.map_err(|error| format!("case: {error}"))?;
        let mutual = actual.contains(&expected) && expected.contains(actual);
        if !mutual || *actual != expected || actual.len() != expected.len() {
            return Err(format!("got {actual}, expected {expected}"));
        }
    }
    match expect.get("objects").and_then(Value::as_u64) {
        Some(objects) => check_eq(&(actual.len() as u64), &objects),
        None => Ok(()),
    }
}

/// Builds a set from a list, skipping invalid resources.
pub(crate) fn set(list: &Value) -> Result<Resources, String> {
    Ok(forms(list)?.into_iter().filter_map(|form| Resource::try_from(form).ok()).collect())
}

fn forms(list: &Value) -> Result<Vec<ResourceForm>, String> {
    serde_json::from_value(list.clone()).map_err(|error| format!("case: {error}"))
}

/// Amounts by name.
pub(crate) fn amounts(object: &Value) -> Result<BTreeMap<String, Scalar>, String> {
    let object = object.as_object().ok_or("case: amounts are no object")?;
    let amount = |value: &Value| value.as_f64().and_then(Scalar::from_f64).ok_or("case: amount");
    object.iter().map(|(name, value)| Ok((name.clone(), amount(value)?))).collect()
}

/// Neither resources, labels nor items have an order, so their texts are sorted.
pub(crate) fn sort_elements(text: &str) -> String {
    let mut elements: Vec<String> = text.split("; ").map(sorted_braces).collect();
    elements.sort();
    elements.join("; ")
}

fn sorted_braces(text: &str) -> String {
    let mut parts = text.split('{');
    let mut sorted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (inside, rest) = part.split_once('}').unwrap_or((part, ""));
        let mut items: Vec<&str> = inside.split(", ").collect();
        items.sort_unstable();
        sorted += &format!("{{{}}}{rest}", items.join(", "));
    }
    sorted
}
