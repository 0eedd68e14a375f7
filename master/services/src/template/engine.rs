//! Runs minijinja within the limits that all templates of one start share.

use std::collections::BTreeSet;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Rest, ValueKind, ValueOrKwargs};
use minijinja::{
    Environment, Error, ErrorKind, State, UndefinedBehavior, Value, filters, functions,
};
use resources::types::truncate;

use super::OUTPUT_BYTES_MAX;
use super::guard::{FACTOR, Guarded, READ, guard};

/// One unit of fuel pays for an instruction or for [`FUEL_BYTES`] of data.
const FUEL_MAX: u64 = 100_000;
const FUEL_BYTES: u64 = 64;
/// Maximum nesting of a variable's lists and mappings, which are printed and dropped recursively.
const DEPTH_MAX: usize = 16;

/// Built-ins that repeat a value without a charge, let it contain itself, or sort any values.
const REMOVED: &str = "batch chain debug dictsort groupby namespace pprint slice zip";

/// The engine, with the fuel and output that are left.
pub(super) struct Engine {
    environment: Environment<'static>,
    bytes: usize,
}

impl Engine {
    pub(super) fn new() -> Self {
        let mut environment = Environment::new();
        let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
        environment.set_syntax(syntax.expect("the delimiters are the defaults"));
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_fuel(Some(FUEL_MAX));
        environment.add_function(READ, |state: &State<'_, '_>, value: Value| {
            charge(state, &value, 0).and_then(|_| copy(value))
        });
        environment.add_filter(FACTOR, |value: Value| match value.as_object() {
            Some(_) => Err(Error::new(ErrorKind::InvalidOperation, "a list cannot be multiplied")),
            None if value.is_undefined() => Err(ErrorKind::UndefinedError.into()),
            None => Ok(value),
        });
        // The work of these grows with the product of their input and their arguments.
        macro_rules! meter {
            ($($name:ident)+) => {$(
                let filter = metered(Value::from_function(filters::$name));
                environment.add_filter(stringify!($name), filter);
            )+};
        }
        meter!(lines map max min reject rejectattr select selectattr split sum trim unique);
        environment.add_filter("format", metered(Value::from_function(format)));
        environment.add_filter("join", metered(Value::from_function(join)));
        environment.add_filter("sort", metered(Value::from_function(sort)));
        environment.add_filter("tojson", metered(Value::from_function(tojson)));
        environment.add_function("range", metered(Value::from_function(range)));
        for name in REMOVED.split(' ') {
            environment.remove_filter(name);
            environment.remove_global(name);
        }
        Self { environment, bytes: OUTPUT_BYTES_MAX }
    }

    /// Returns an engine that also refuses an undefined value inside a list or mapping, and a
    /// filter by an attribute that no item has. A start cannot use it: an instance whose file an
    /// earlier release accepted would stay down.
    pub(super) fn strict() -> Self {
        let mut engine = Self::new();
        let environment = &mut engine.environment;
        environment.set_formatter(|output, state, value| {
            if value.as_object().is_some() {
                check_defined(value, 0)?;
            }
            minijinja::escape_formatter(output, state, value)
        });
        let all = [
            ("tojson", Value::from_function(tojson), check_input as Check),
            ("sort", Value::from_function(sort), check_input),
            ("string", Value::from_function(filters::string), check_input),
            ("unique", Value::from_function(filters::unique), check_input),
            ("min", Value::from_function(filters::min), check_input),
            ("max", Value::from_function(filters::max), check_input),
            ("sum", Value::from_function(filters::sum), check_input),
            ("selectattr", Value::from_function(filters::selectattr), check_attribute),
            ("rejectattr", Value::from_function(filters::rejectattr), check_attribute),
        ];
        for (name, function, check) in all {
            let checked = move |state: &mut State<'_, '_>, arguments: Rest<ValueOrKwargs>| {
                let arguments = arguments.into_values();
                check(&arguments).and_then(|()| function.call(state, &arguments))
            };
            environment.add_filter(name, metered(Value::from_function(checked)));
        }
        engine
    }

    /// Returns the text, or the line and text of an error.
    pub(super) fn render(
        &mut self,
        source: &str,
        variables: &Value,
    ) -> Result<String, (usize, String)> {
        let guarded = guard(source)?;
        let (text, fuel) =
            self.run(&guarded.source, variables).map_err(|it| describe(&it, &guarded))?;
        self.environment.set_fuel(Some(fuel));
        self.bytes = self.bytes.checked_sub(text.len()).ok_or_else(|| {
            (
                1,
                format!(
                    "the output of all templates exceeds the limit of {OUTPUT_BYTES_MAX} bytes"
                ),
            )
        })?;
        if text.contains('\0') {
            return Err((1, "the output contains a NUL character".to_owned()));
        }
        Ok(text)
    }

    fn run(&self, source: &str, variables: &Value) -> Result<(String, u64), Error> {
        let template = self.environment.template_from_str(source)?;
        let result = template.render_captured(variables.clone())?;
        let (_, left) = result.state().fuel_levels().unwrap_or_default();
        Ok((result.into_output(), left))
    }
}

/// Checks the arguments of a filter.
type Check = fn(&[Value]) -> Result<(), Error>;

fn check_defined(value: &Value, depth: usize) -> Result<(), Error> {
    if value.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    let items = value.as_object().and_then(|it| it.try_iter()).filter(|_| depth < DEPTH_MAX);
    items.into_iter().flatten().try_for_each(|item| {
        let item = if value.kind() == ValueKind::Map { value.get_item(&item)? } else { item };
        check_defined(&item, depth + 1)
    })
}

fn check_input(arguments: &[Value]) -> Result<(), Error> {
    arguments.first().map_or(Ok(()), |input| check_defined(input, 0))
}

fn check_attribute(arguments: &[Value]) -> Result<(), Error> {
    let [list, path, test @ ..] = arguments else { return Ok(()) };
    let (path, test) = (path.to_string(), test.first().and_then(Value::as_str));
    let has_it = |item: Value| {
        let found = path.split('.').try_fold(item, |it, name| match name.parse() {
            Ok(index) => it.get_item_by_index(index),
            Err(_) => it.get_attr(name),
        });
        found.is_ok_and(|it| !it.is_undefined())
    };
    let mut items = list.try_iter()?.peekable();
    if matches!(test, Some("defined" | "undefined")) || items.peek().is_none() || items.any(has_it)
    {
        return Ok(());
    }
    Err(Error::new(ErrorKind::InvalidOperation, format!("no item has the attribute '{path}'")))
}

/// Consumes fuel for a value and all that it contains, and returns the amount.
fn charge(state: &State<'_, '_>, value: &Value, depth: usize) -> Result<u64, Error> {
    if depth > DEPTH_MAX {
        let text = format!("a value is nested deeper than the limit of {DEPTH_MAX} levels");
        return Err(Error::new(ErrorKind::InvalidOperation, text));
    }
    let text_fuel = |it: &Value| it.as_str().map_or(0, str::len) as u64 / FUEL_BYTES;
    let mut fuel = 1 + text_fuel(value);
    state.consume_fuel(fuel)?;
    for item in value.as_object().and_then(|it| it.try_iter()).into_iter().flatten() {
        fuel += charge(state, &item, depth + 1)?;
        if value.kind() == ValueKind::Map {
            fuel += charge(state, &value.get_item(&item)?, depth + 1)?;
        }
    }
    Ok(fuel)
}

/// Copies a value that has been charged. A slice or a sum of lists refers to its operands, so
/// without a copy even an empty list could stand for a chain or tree of any size.
fn copy(value: Value) -> Result<Value, Error> {
    let Some(items) = value.as_object().and_then(|it| it.try_iter()) else { return Ok(value) };
    if value.kind() != ValueKind::Map {
        return items.map(copy).collect();
    }
    let mut pairs = Vec::new();
    for key in items {
        let item = copy(value.get_item(&key)?)?;
        pairs.push((copy(key)?, item));
    }
    // The sample ports of a trial have values, but list no keys.
    Ok(if pairs.is_empty() { value } else { Value::from_pairs(pairs) })
}

/// Charges a function's further arguments once for each item of its first, and then its result.
fn metered(
    function: Value,
) -> impl Fn(&mut State<'_, '_>, Rest<ValueOrKwargs>) -> Result<Value, Error> {
    move |state, arguments| {
        let arguments = arguments.into_values();
        if let [input, others @ ..] = &arguments[..] {
            let size = charge(state, input, 0)?;
            let items = input.len().map_or(size, |items| items as u64);
            let each: Result<u64, Error> = others.iter().map(|it| charge(state, it, 0)).sum();
            state.consume_fuel(items.saturating_mul(each?.max(1)))?;
        }
        let result = function.call(state, &arguments)?;
        charge(state, &result, 0).map(|_| result)
    }
}

/// The built-in `join` prints an undefined item as nothing, which hides a misspelled attribute.
fn join(list: Value, separator: Option<String>, options: Kwargs) -> Result<String, Error> {
    let defined = |it: Value| {
        if it.is_undefined() { Err(Error::from(ErrorKind::UndefinedError)) } else { Ok(it) }
    };
    let path: Option<&str> = options.get("attribute")?;
    options.assert_all_used()?;
    let mut texts = Vec::new();
    for mut item in defined(list)?.try_iter()? {
        for name in path.unwrap_or_default().split_terminator('.') {
            item = item.get_attr(name)?;
        }
        texts.push(defined(item)?.to_string());
    }
    Ok(texts.join(&separator.unwrap_or_default()))
}

/// Sorts whole numbers by value and all else as text. Sorting may panic unless the order is total.
fn sort(list: Value) -> Result<Value, Error> {
    let mut items: Vec<Value> = list.try_iter()?.collect();
    items.sort_by_cached_key(|it| (it.as_i64(), it.to_string()));
    Ok(items.into())
}

/// The built-in `tojson` indents before it checks the fuel, so this one takes no width.
fn tojson(value: Value) -> Result<Value, Error> {
    filters::tojson(&value, None, std::iter::empty::<(String, Value)>().collect())
}

/// The built-in `range` overflows near the limits of its own argument type.
fn range(lower: i32, upper: Option<i32>, step: Option<i32>) -> Result<Value, Error> {
    functions::range(lower as isize, upper.map(|it| it as isize), step.map(|it| it as isize))
}

/// The built-in `format` panics on a large precision and on some keys, so this one takes neither.
fn format(state: &mut State<'_, '_>, arguments: Rest<Value>) -> Result<Value, Error> {
    let text = arguments.first().map(Value::to_string).unwrap_or_default().replace("%%", "");
    let is_plain = |spec: &str| {
        let rest = spec.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.' || c == '-');
        spec.len() - rest.len() <= 4 && rest.starts_with(['s', 'd', 'x', 'f'])
    };
    if !text.split('%').skip(1).all(is_plain) {
        let text = "format takes %s, %d, %x and %f, with a short width such as %03d";
        return Err(Error::new(ErrorKind::InvalidOperation, text));
    }
    Value::from_function(filters::format).call(state, &arguments)
}

fn describe(error: &Error, template: &Guarded) -> (usize, String) {
    let (line, kind) = (error.line().unwrap_or(1), error.kind());
    let text = if kind == ErrorKind::OutOfFuel {
        format!("the work of all templates exceeds the limit of {FUEL_MAX} steps")
    } else if kind == ErrorKind::UndefinedError {
        let reads = template.reads.iter().filter(|(at, _)| *at == line);
        let names: BTreeSet<&str> = reads.map(|(_, name)| name.as_str()).collect();
        let names = Vec::from_iter(names).join(" or ");
        if names.is_empty() {
            kind.to_string()
        } else {
            format!("{kind} in {}", truncate::text(&names))
        }
    } else {
        error
            .detail()
            .map_or_else(|| kind.to_string(), |it| format!("{kind}: {}", truncate::text(it)))
    };
    (line, text)
}
