//! Turns a form into a call. Only values that cannot be expressed in a call are refused here; the
//! API judges everything else.

use resources::format::parse;
use resources::format::wire::Format;
use resources::types::role::Role;
use schema::StartDrain;
use serde_json::{Value, json};

use super::catalog::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url::{self, Params};
use crate::view::cell;
use crate::view::format::Json as _;

pub(super) fn path(action: Action, params: &Params, body: &Value) -> String {
    match action {
        Action::Scale | Action::Restart => {
            url::join("/api/v1/services", &[params.get("service"), action.spec().name])
        }
        Action::Move => "/api/v1/moves".to_owned(),
        Action::Evacuate => "/api/v1/drains".to_owned(),
        Action::CancelDrain => url::join("/api/v1/drains", &[params.get("agent")]),
        _ if body["operations"].is_array() => "/api/v1/transaction".to_owned(),
        _ => "/api/v1".to_owned(),
    }
}

/// Fills in the current or usual value of a form's main input.
pub(super) async fn prefill(cx: &Context, action: Action, form: &mut Params) -> Result<(), Error> {
    let (name, value) = match action {
        Action::Create => ("path", "data".to_owned()),
        Action::Resize => ("size", volume(cx, form).await?.text("size")),
        Action::Scale => {
            ("instances", cx.get("services", form.get("service")).await?.text("desired"))
        }
        _ => return Ok(()),
    };
    form.0.entry(name.to_owned()).or_insert(value);
    Ok(())
}

/// Builds the call's body. It also normalizes the form: agents get their full ids.
pub(super) async fn body(cx: &Context, action: Action, form: &mut Params) -> Result<Value, Error> {
    for field in action.spec().fields {
        let value = match (field.name, form.get(field.name).trim(), field.choices) {
            (_, "", [first, ..]) => first.0.to_owned(),
            (name, value, [_, ..]) if field.choices.iter().all(|choice| choice.0 != value) => {
                return Err(Error::invalid(format!("'{value}' is not a choice.")).at(name));
            }
            (name @ ("agent" | "role" | "id" | "size" | "path" | "instances"), "", _) => {
                return Err(Error::invalid("This value is required.").at(name));
            }
            (name @ ("agent" | "to"), value, _) if !value.is_empty() => {
                agent_id(cx, value).await.map_err(|error| error.at(name))?
            }
            (_, value, _) => value.to_owned(),
        };
        form.0.insert(field.name.to_owned(), value);
    }
    let form = &*form;
    Ok(match action {
        Action::Reserve => reserve(cx, form)?,
        Action::Unreserve => unreserve(cx, form).await?,
        Action::Create => create(cx, form).await?,
        Action::Resize => resize(cx, form).await?,
        Action::Protect | Action::Unprotect | Action::Restore => {
            let volume = volume(cx, form).await?;
            let change = action.spec().name.to_uppercase();
            let fields = json!({"volumes": [volume["resource"]], "change": change});
            call(form, "SAFEGUARD_VOLUMES", fields)
        }
        Action::Destroy => destroy(form, &volume(cx, form).await?["resource"])?,
        Action::Move => {
            let [agent, role, id] = ["agent", "role", "id"].map(|name| form.get(name));
            json!({"volume": {"agent_id": agent, "role": role, "id": id}, "to": given(form, "to")})
        }
        Action::Scale => {
            let invalid = |_| Error::invalid("Enter a whole number, 0 or more.").at("instances");
            json!({"instances": form.get("instances").parse::<u32>().map_err(invalid)?})
        }
        Action::Restart => json!({"instance": given(form, "instance")}),
        Action::Drain if given(form, "grace").is_none() => call(form, "DRAIN_AGENT", json!({})),
        Action::Drain => {
            let grace = grace(form)?;
            let period = json!({"seconds": grace.as_secs(), "nanos": grace.subsec_nanos()});
            call(form, "DRAIN_AGENT", json!({"max_grace_period": period}))
        }
        Action::Evacuate => evacuate(form)?,
        Action::CancelDrain => json!({}),
        Action::Reactivate => call(form, "REACTIVATE_AGENT", json!({})),
    })
}

fn given<'a>(form: &'a Params, name: &str) -> Option<&'a str> {
    Some(form.get(name)).filter(|value| !value.is_empty())
}

fn number(form: &Params, name: &'static str) -> Result<f64, Error> {
    let text = form.get(name);
    let number = text.parse().ok().filter(|number: &f64| number.is_finite());
    number.ok_or_else(|| Error::invalid(format!("'{text}' is not a number.")).at(name))
}

fn grace(form: &Params) -> Result<std::time::Duration, Error> {
    parse::duration(form.get("grace")).map_err(|error| Error::invalid(error).at("grace"))
}

/// Builds an operator call on the form's agent.
fn call(form: &Params, kind: &str, mut fields: Value) -> Value {
    fields["agent_id"] = json!({"value": form.get("agent")});
    json!({"type": kind, kind.to_lowercase(): fields})
}

/// Builds a transaction that reserves `disk` before another operation.
fn after_reserving(form: &Params, disk: &Value, kind: &str, fields: &Value) -> Value {
    let agent = form.get("agent");
    json!({"operations": [
        {"agent_id": agent, "type": "RESERVE", "reserve": {"resources": [disk]}},
        {"agent_id": agent, "type": kind, kind.to_lowercase(): fields},
    ]})
}

/// Resolves an id, a host name or an id suffix.
async fn agent_id(cx: &Context, name: &str) -> Result<String, Error> {
    let suffix = format!("-{name}");
    for filter in [("id", name), ("hostname", name), ("q", &suffix)] {
        let found = cx.search("agents", &[filter, ("sort", "id")]).await?;
        let mut ids: Vec<&str> = found.list("items").iter().map(|it| it.str("id")).collect();
        ids.retain(|id| filter.0 != "q" || cell::suffix(id) == name);
        match ids[..] {
            [] => {}
            [id] => return Ok(id.to_owned()),
            [id, ..] => {
                let text = format!("Several agents match '{name}'. Enter an id, such as {id}.");
                return Err(Error::invalid(text));
            }
        }
    }
    Err(Error::invalid(format!("No agent matches '{name}'.")))
}

async fn volume(cx: &Context, form: &Params) -> Result<Value, Error> {
    let key = [("id", form.get("id")), ("agent_id", form.get("agent")), ("role", form.get("role"))];
    cx.entry("volumes", &key).await
}

/// Returns the resources of a reservation that are not volumes.
fn spare(reservation: &Value) -> Vec<&Value> {
    reservation.list("resources").iter().filter(|it| it["disk"]["persistence"].is_null()).collect()
}

fn scalar(name: &str, amount: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": amount}})
}

/// Returns plain disk with the reservations and the source of `model`.
fn disk_like(model: &Value, size: f64) -> Value {
    let mut disk = scalar("disk", size);
    disk["reservations"] = model["reservations"].clone();
    if model["disk"]["source"].is_object() {
        disk["disk"] = json!({"source": model["disk"]["source"]});
    }
    disk
}

/// Parses the `resources` input.
fn listed_resources(form: &Params) -> Result<Vec<Value>, Error> {
    let Some(text) = given(form, "resources") else { return Ok(Vec::new()) };
    let invalid = |text: String| Error::invalid(text).at("resources");
    let all = parse::resources_text(text, &Role::star()).map_err(|it| invalid(it.to_string()))?;
    if all.is_empty() || all.iter().any(|resource| resource.is_reserved()) {
        return Err(invalid("Enter amounts above 0 without a role, such as cpus:1.".to_owned()));
    }
    let forms = all.iter().map(|resource| resource.to_form(Format::Post).map(|form| json!(form)));
    forms.collect::<Result<_, _>>().map_err(|error| invalid(error.to_string()))
}

/// Returns the stack of a new reservation by the viewer.
fn new_stack(cx: &Context, form: &Params) -> Value {
    let mut reservation = json!({"type": "DYNAMIC", "role": form.get("role")});
    if let Some(principal) = cx.api.principal() {
        reservation["principal"] = principal.into();
    }
    if let Some(text) = given(form, "labels") {
        let labels = text.split(',').map(str::trim).filter(|label| !label.is_empty());
        let labels = labels.map(|label| match label.split_once('=') {
            Some((key, value)) => json!({"key": key, "value": value}),
            None => json!({"key": label}),
        });
        reservation["labels"] = json!({"labels": labels.collect::<Vec<_>>()});
    }
    json!([reservation])
}

fn reserve(cx: &Context, form: &Params) -> Result<Value, Error> {
    let mut resources = listed_resources(form)?;
    for name in ["cpus", "mem", "disk"] {
        if given(form, name).is_some_and(|amount| amount != "0") {
            resources.push(scalar(name, number(form, name)?));
        }
    }
    if resources.is_empty() {
        return Err(Error::invalid("Enter an amount of at least one resource.").at("cpus"));
    }
    resources.iter_mut().for_each(|resource| resource["reservations"] = new_stack(cx, form));
    Ok(call(form, "RESERVE_RESOURCES", json!({"resources": resources})))
}

async fn unreserve(cx: &Context, form: &Params) -> Result<Value, Error> {
    let key = [("reservation_id", form.get("reservation")), ("agent_id", form.get("agent"))];
    let (reservation, mut resources) =
        (cx.entry("reservations", &key).await?, listed_resources(form)?);
    for resource in &mut resources {
        resource["reservations"] = reservation["resources"][0]["reservations"].clone();
    }
    if resources.is_empty() {
        resources.extend(spare(&reservation).into_iter().cloned());
    }
    if resources.is_empty() {
        return Err(Error::invalid("This reservation holds only volumes. Destroy them first."));
    }
    Ok(call(form, "UNRESERVE_RESOURCES", json!({"resources": resources})))
}

fn is_disk_at(resource: &Value, root: &str) -> bool {
    let source = &resource["disk"]["source"];
    let own = source["path"]["root"].as_str().unwrap_or(source["mount"].str("root"));
    resource["name"] == "disk" && own == root
}

/// Returns a resource with the reservations and the source that a new volume gets.
async fn disk_for_volume(cx: &Context, form: &Params) -> Result<Value, Error> {
    let [agent, role, root] = ["agent", "role", "root"].map(|name| form.get(name));
    if form.get("source") == "new" {
        let agent = cx.get("agents", agent).await?;
        let disk = agent.list("total").iter().find(|resource| is_disk_at(resource, root));
        let disk = disk.ok_or_else(|| Error::invalid("The agent has no such disk.").at("root"))?;
        return Ok(json!({"reservations": new_stack(cx, form), "disk": disk["disk"]}));
    }
    let key = [("agent_id", agent), ("role", role), ("reservation_id", form.get("reservation"))];
    let reservations = cx.api.get(&url::query("/api/v1/reservations", &key)).await?;
    let disks = reservations.elements().iter().flat_map(spare).filter(|it| is_disk_at(it, root));
    let problem = match disks.collect::<Vec<_>>()[..] {
        [disk] => return Ok(disk.clone()),
        [] => "No such disk is reserved and free for this role on this agent.",
        _ => "Several reservations have free disk. Open one of them and choose Create volume.",
    };
    Err(Error::invalid(problem).at("source"))
}

async fn create(cx: &Context, form: &Params) -> Result<Value, Error> {
    let disk = disk_like(&disk_for_volume(cx, form).await?, number(form, "size")?);
    let mut volume = disk.clone();
    volume["disk"]["persistence"] = json!({"id": form.get("id")});
    volume["disk"]["volume"] = json!({"container_path": form.get("path"), "mode": "RW"});
    if let Some(principal) = cx.api.principal() {
        volume["disk"]["persistence"]["principal"] = principal.into();
    }
    if form.get("shared") == "true" {
        volume["shared"] = json!({});
    }
    let fields = json!({"volumes": [volume]});
    Ok(match form.get("source") {
        "new" => after_reserving(form, &disk, "CREATE", &fields),
        _ => call(form, "CREATE_VOLUMES", fields),
    })
}

async fn resize(cx: &Context, form: &Params) -> Result<Value, Error> {
    let (entry, size) = (volume(cx, form).await?, number(form, "size")?);
    let (volume, growth) = (&entry["resource"], size - entry.number("size"));
    if growth == 0.0 {
        return Err(Error::invalid("The volume already has this size.").at("size"));
    }
    if growth < 0.0 {
        if let Some(used) = entry["used_mb"].as_f64().filter(|used| size > 0.0 && size < *used) {
            let text = format!("The volume holds {used} MB. Delete some of its data first.");
            return Err(Error::invalid(text).at("size"));
        }
        let fields = json!({"volume": volume, "subtract": {"value": -growth}});
        return Ok(call(form, "SHRINK_VOLUME", fields));
    }
    let key = [("reservation_id", entry.str("reservation_id")), ("agent_id", form.get("agent"))];
    let reservation = cx.entry("reservations", &key).await?;
    let mut free = spare(&reservation);
    free.retain(|it| it["name"] == "disk" && it["disk"]["source"] == volume["disk"]["source"]);
    let missing = growth - free.first().map_or(0.0, |disk| disk["scalar"].number("value"));
    let fields = json!({"volume": volume, "addition": disk_like(volume, growth)});
    // Amounts have three decimals.
    Ok(if missing < 0.0005 {
        call(form, "GROW_VOLUME", fields)
    } else {
        after_reserving(form, &disk_like(volume, missing), "GROW_VOLUME", &fields)
    })
}

fn evacuate(form: &Params) -> Result<Value, Error> {
    let rate = given(form, "rate").map(str::parse::<std::num::NonZeroU32>).transpose();
    let rate = rate.map_err(|_| Error::invalid("Enter a whole number, 1 or more.").at("rate"))?;
    let period = given(form, "grace").map(|text| grace(form).map(|_| text.to_owned()));
    Ok(json!(StartDrain {
        agent_id: form.get("agent").to_owned(),
        bytes_per_second: rate.map(|megabytes| u64::from(megabytes.get()) << 20),
        max_grace_period: period.transpose()?,
        ..StartDrain::default()
    }))
}

fn destroy(form: &Params, volume: &Value) -> Result<Value, Error> {
    if form.get("grace") == "none" {
        return Ok(call(form, "DESTROY_VOLUMES", json!({"volumes": [volume]})));
    }
    let period = json!({"nanoseconds": grace(form)?.as_secs() * 1_000_000_000});
    let fields = json!({"volumes": [volume], "change": "TRASH", "grace_period": period});
    Ok(call(form, "SAFEGUARD_VOLUMES", fields))
}
