//! Turns a form into a call. Only values that cannot be expressed in a call are refused here; the
//! API judges everything else.

use client::Request;
use edge::input::size::megabytes;
use resources::format::parse;
use resources::format::wire::Format;
use resources::types::role::Role;
use schema::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::catalog::Action;
use super::edit;
use crate::api::Error;
use crate::context::{Context, filtered};
use crate::url::Params;
use crate::view::cell;

/// Returns the request that carries a body from [`body`].
pub(super) fn request(action: Action, params: &Params, body: &Value) -> Result<Request, Error> {
    Ok(match action {
        Action::New => routes::apply_service(&ServiceDefinition::default())
            .text(decode::<String>(body)?)
            .into(),
        Action::Edit => routes::edit_service(params.get("service"), &decode(body)?).into(),
        Action::Revert => routes::revert_service(params.get("service"), &decode(body)?).into(),
        Action::Scale => routes::scale_service(params.get("service"), &decode(body)?).into(),
        Action::Stop => routes::stop_service(params.get("service"), &decode(body)?).into(),
        Action::Start => routes::start_service(params.get("service"), &decode(body)?).into(),
        Action::Restart => routes::restart_service(params.get("service"), &decode(body)?).into(),
        Action::Delete => routes::delete_service(params.get("service"))
            .flag("delete_volumes", body["delete_volumes"] == true)
            .into(),
        Action::Move => routes::start_move(&decode(body)?).into(),
        Action::BackUp | Action::Verify | Action::RestoreBackup => {
            routes::start_backup_job(&decode(body)?).into()
        }
        Action::Evacuate => routes::start_drain(&decode(body)?).into(),
        Action::CancelDrain => routes::cancel_drain(params.get("agent")).into(),
        _ => match decode(body) {
            Ok(transaction) => routes::apply_transaction(&transaction).into(),
            Err(_) => routes::mesos_call::<Empty>(body).into(),
        },
    })
}

pub(super) fn decode<T: DeserializeOwned>(body: &Value) -> Result<T, Error> {
    T::deserialize(body).map_err(Error::invalid)
}

/// Fills in the current or usual value of a form's main input.
pub(super) async fn prefill(cx: &Context, action: Action, form: &mut Params) -> Result<(), Error> {
    let (name, value) = match action {
        Action::New => (edit::TEXT, edit::template(cx).await),
        Action::Edit => return edit::prefill(cx, form).await,
        Action::Create => ("path", "data".to_owned()),
        Action::BackUp | Action::RestoreBackup => {
            ("instance", format!("{}-0", form.get("service")))
        }
        Action::Resize => ("size", volume(cx, form).await?.size.to_string()),
        Action::Scale => {
            let service = cx.api.get(routes::get_service(form.get("service"))).await?;
            ("instances", service.desired.to_string())
        }
        _ => return Ok(()),
    };
    form.0.entry(name.to_owned()).or_insert(value);
    Ok(())
}

/// Trims and checks the inputs, and gives agents their full ids.
async fn normalize(cx: &Context, action: Action, form: &mut Params) -> Result<(), Error> {
    for field in action.spec().fields {
        let value = match (field.name, form.get(field.name).trim(), field.choices) {
            // Line breaks at the end of a YAML block are part of its value.
            (edit::TEXT, ..) => continue,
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
            (name @ ("size" | "mem" | "disk"), value, _)
                if value.ends_with(char::is_alphabetic) =>
            {
                let text = format!("'{value}' is not a size. Enter MiB, or a unit as in 10GiB.");
                megabytes(value).ok_or_else(|| Error::invalid(text).at(name))?.to_string()
            }
            (_, value, _) => value.to_owned(),
        };
        form.0.insert(field.name.to_owned(), value);
    }
    Ok(())
}

/// Normalizes the form, and builds the call's body.
pub(super) async fn body(cx: &Context, action: Action, form: &mut Params) -> Result<Value, Error> {
    normalize(cx, action, form).await?;
    Ok(match action {
        Action::Reserve => reserve(cx, form)?,
        Action::Unreserve => unreserve(cx, form).await?,
        Action::Create => create(cx, form).await?,
        Action::Resize => resize(cx, form).await?,
        Action::Protect => safeguard(cx, form, SafeguardChange::Protect, None).await?,
        Action::Unprotect => safeguard(cx, form, SafeguardChange::Unprotect, None).await?,
        Action::Restore => safeguard(cx, form, SafeguardChange::Restore, None).await?,
        Action::Destroy if form.get("grace") == "none" => {
            let volumes = vec![volume(cx, form).await?.resource];
            call(form, "DESTROY_VOLUMES", VolumeList { volumes })
        }
        Action::Destroy => {
            let nanoseconds = grace(form)?.as_nanos().try_into().map_err(Error::invalid)?;
            safeguard(cx, form, SafeguardChange::Trash, Some(DurationInfo { nanoseconds })).await?
        }
        Action::Move => {
            let [agent_id, role, id] = ["agent", "role", "id"].map(|it| form.get(it).to_owned());
            let (volume, to) = (Some(VolumeName { agent_id, role, id }), given(form, "to"));
            json!(build!(StartMove { volume, to: to.map(Into::into) }))
        }
        Action::New => json!(edit::text(form)),
        Action::Edit => json!(edit::body(cx, form).await?),
        Action::Revert => json!(RevertService { version: integer(form, "version")? }),
        Action::Scale => json!(ScaleService { instances: integer(form, "instances")? }),
        Action::Stop | Action::Start => {
            json!(InstanceChoice { instance: given(form, "instance").map(Into::into) })
        }
        Action::Restart => {
            json!(RestartService { instance: given(form, "instance").map(Into::into) })
        }
        Action::Delete => json!({"delete_volumes": form.get("volumes") == "trash"}),
        Action::Drain if given(form, "grace").is_none() => call(form, "DRAIN_AGENT", json!({})),
        Action::Drain => {
            let grace = grace(form)?;
            let period = json!({"seconds": grace.as_secs(), "nanos": grace.subsec_nanos()});
            call(form, "DRAIN_AGENT", json!({"max_grace_period": period}))
        }
        Action::BackUp => json!(StartBackupJob::Backup { instance: form.get("instance").into() }),
        Action::Verify => json!(StartBackupJob::Verify { backup_id: integer(form, "backup")? }),
        Action::RestoreBackup => restore_backup(form)?,
        Action::Evacuate => evacuate(form)?,
        Action::CancelDrain => json!({}),
        Action::Reactivate => call(form, "REACTIVATE_AGENT", json!({})),
    })
}

fn given<'a>(form: &'a Params, name: &str) -> Option<&'a str> {
    Some(form.get(name)).filter(|value| !value.is_empty())
}

fn integer<T: std::str::FromStr>(form: &Params, name: &'static str) -> Result<T, Error> {
    form.get(name).parse().map_err(|_| Error::invalid("Enter a whole number, 0 or more.").at(name))
}

fn number(form: &Params, name: &'static str) -> Result<f64, Error> {
    let text = form.get(name);
    let number = text.parse().ok().filter(|number: &f64| number.is_finite());
    number.ok_or_else(|| Error::invalid(format!("'{text}' is not a number.")).at(name))
}

fn grace(form: &Params) -> Result<std::time::Duration, Error> {
    parse::duration(form.get("grace")).map_err(|error| Error::invalid(error).at("grace"))
}

/// Builds one of Mesos' operator calls on the form's agent.
fn call(form: &Params, kind: &str, fields: impl Serialize) -> Value {
    let mut fields = json!(fields);
    fields["agent_id"] = json!({"value": form.get("agent")});
    json!({"type": kind, kind.to_lowercase(): fields})
}

/// Builds a transaction that reserves `disk` before another operation.
fn after_reserving(form: &Params, disk: Resource, then: Operation) -> Value {
    json!(TransactionRequest::default().on(form.get("agent"), [Operation::reserve([disk]), then]))
}

/// Resolves an id, a host name or an id suffix.
async fn agent_id(cx: &Context, name: &str) -> Result<String, Error> {
    let suffix = format!("-{name}");
    for filter in [("id", name), ("hostname", name), ("q", &suffix)] {
        let found = cx.search::<AgentRow>(&[filter, ("sort", "id")]).await?;
        let mut ids: Vec<&str> = found.items.iter().map(|it| it.id.as_str()).collect();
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

pub(super) async fn volume(cx: &Context, form: &Params) -> Result<Volume, Error> {
    let key = [("id", form.get("id")), ("agent_id", form.get("agent")), ("role", form.get("role"))];
    cx.volume(&key).await
}

/// Returns the resources of a reservation that are not volumes.
fn spare(reservation: Reservation) -> impl Iterator<Item = Resource> {
    reservation.resources.into_iter().filter(|it| it.disk.iter().all(|it| it.persistence.is_none()))
}

fn source(resource: &Resource) -> Option<&DiskSource> {
    resource.disk.as_ref()?.source.as_ref()
}

/// Returns plain disk with the reservations and the source of `model`.
fn disk_like(model: &Resource, size: f64) -> Resource {
    let disk = source(model).map(|it| DiskInfo { source: Some(it.clone()), ..DiskInfo::default() });
    Resource { reservations: model.reservations.clone(), disk, ..Resource::scalar("disk", size) }
}

/// Parses the `resources` input.
fn listed_resources(form: &Params) -> Result<Vec<Resource>, Error> {
    let Some(text) = given(form, "resources") else { return Ok(Vec::new()) };
    let invalid = |text: String| Error::invalid(text).at("resources");
    let all = parse::resources_text(text, &Role::star()).map_err(|it| invalid(it.to_string()))?;
    if all.is_empty() || all.iter().any(|resource| resource.is_reserved()) {
        return Err(invalid("Enter amounts above 0 without a role, such as cpus:1.".to_owned()));
    }
    let forms = all.iter().map(|resource| resource.to_form(Format::Post));
    forms.collect::<Result<_, _>>().map_err(|error| invalid(error.to_string()))
}

/// Returns the stack of a new reservation by the viewer.
fn new_stack(cx: &Context, form: &Params) -> Vec<ReservationInfo> {
    let labels = given(form, "labels").map(|text| {
        let labels = text.split(',').map(str::trim).filter(|label| !label.is_empty());
        let labels = labels.map(|label| match label.split_once('=') {
            Some((key, value)) => Label { key: key.into(), value: Some(value.into()) },
            None => Label { key: label.into(), value: None },
        });
        Labels { labels: labels.collect() }
    });
    let (kind, role) = (Some(ReservationType::Dynamic), Some(form.get("role").to_owned()));
    vec![ReservationInfo { kind, role, principal: cx.api.principal(), labels }]
}

fn reserve(cx: &Context, form: &Params) -> Result<Value, Error> {
    let mut resources = listed_resources(form)?;
    for name in ["cpus", "mem", "disk"] {
        if given(form, name).is_some_and(|amount| amount != "0") {
            resources.push(Resource::scalar(name, number(form, name)?));
        }
    }
    if resources.is_empty() {
        return Err(Error::invalid("Enter an amount of at least one resource.").at("cpus"));
    }
    resources.iter_mut().for_each(|resource| resource.reservations = new_stack(cx, form));
    Ok(call(form, "RESERVE_RESOURCES", ResourceList { resources }))
}

async fn unreserve(cx: &Context, form: &Params) -> Result<Value, Error> {
    let reservation = cx.reservation(form.get("agent"), form.get("reservation")).await?;
    let mut resources = listed_resources(form)?;
    if let Some(model) = reservation.resources.first() {
        resources.iter_mut().for_each(|it| it.reservations.clone_from(&model.reservations));
    }
    if resources.is_empty() {
        resources.extend(spare(reservation));
    }
    if resources.is_empty() {
        return Err(Error::invalid("This reservation holds only volumes. Destroy them first."));
    }
    Ok(call(form, "UNRESERVE_RESOURCES", ResourceList { resources }))
}

fn is_disk_at(resource: &Resource, root: &str) -> bool {
    let own = source(resource).and_then(|it| it.path.as_ref().or(it.mount.as_ref()));
    resource.name == "disk" && own.and_then(|it| it.root.as_deref()).unwrap_or_default() == root
}

/// Returns a resource with the reservations and the source that a new volume gets.
async fn disk_for_volume(cx: &Context, form: &Params) -> Result<Resource, Error> {
    let [agent, role, root] = ["agent", "role", "root"].map(|name| form.get(name));
    if form.get("source") == "new" {
        let agent = cx.api.get(routes::get_agent(agent)).await?;
        let disk = agent.total.into_iter().find(|resource| is_disk_at(resource, root));
        let disk = disk.ok_or_else(|| Error::invalid("The agent has no such disk.").at("root"))?;
        return Ok(Resource { reservations: new_stack(cx, form), ..disk });
    }
    let key = [("agent_id", agent), ("role", role), ("reservation_id", form.get("reservation"))];
    let reservations = cx.api.get(filtered(routes::list_reservations(), &key)).await?;
    let disks = reservations.into_iter().flat_map(spare).filter(|it| is_disk_at(it, root));
    let problem = match &disks.collect::<Vec<_>>()[..] {
        [disk] => return Ok(disk.clone()),
        [] => "No such disk is reserved and free for this role on this agent.",
        _ => "Several reservations have free disk. Open one of them and choose Create volume.",
    };
    Err(Error::invalid(problem).at("source"))
}

async fn create(cx: &Context, form: &Params) -> Result<Value, Error> {
    let disk = disk_like(&disk_for_volume(cx, form).await?, number(form, "size")?);
    let mut volume = disk.clone().volume(form.get("id"), form.get("path"));
    // The creator is the viewer, who need not have made the reservation.
    let persistence = Persistence { id: form.get("id").to_owned(), principal: cx.api.principal() };
    volume.disk.get_or_insert_default().persistence = Some(persistence);
    volume.shared = (form.get("shared") == "true").then_some(Empty {});
    Ok(match form.get("source") {
        "new" => after_reserving(form, disk, Operation::create([volume])),
        _ => call(form, "CREATE_VOLUMES", VolumeList { volumes: vec![volume] }),
    })
}

async fn resize(cx: &Context, form: &Params) -> Result<Value, Error> {
    let (entry, size) = (volume(cx, form).await?, number(form, "size")?);
    let (volume, growth) = (entry.resource, size - entry.size);
    if growth == 0.0 {
        return Err(Error::invalid("The volume already has this size.").at("size"));
    }
    if growth < 0.0 {
        if let Some(used) = entry.usage.used_mb.filter(|used| size > 0.0 && size < *used) {
            let text = format!("The volume holds {used} MiB. Delete some of its data first.");
            return Err(Error::invalid(text).at("size"));
        }
        let fields = ShrinkVolume { volume, subtract: Scalar { value: -growth } };
        return Ok(call(form, "SHRINK_VOLUME", fields));
    }
    let reservation = cx.reservation(&entry.agent_id, &entry.reservation_id).await?;
    let free = spare(reservation).find(|it| it.name == "disk" && source(it) == source(&volume));
    let missing = growth - free.and_then(|disk| disk.scalar).map_or(0.0, |it| it.value);
    let addition = disk_like(&volume, growth);
    // Amounts have three decimals.
    Ok(if missing < 0.0005 {
        call(form, "GROW_VOLUME", GrowVolume { volume, addition })
    } else {
        after_reserving(form, disk_like(&volume, missing), Operation::grow(volume, addition))
    })
}

fn restore_backup(form: &Params) -> Result<Value, Error> {
    let backup_id = given(form, "backup").map(str::parse).transpose();
    let backup_id = backup_id.map_err(|_| Error::invalid("Enter a backup's id.").at("backup"))?;
    let instance = form.get("instance").to_owned();
    Ok(json!(StartBackupJob::Restore { instance, backup_id, upload: Vec::new(), to: None }))
}

fn evacuate(form: &Params) -> Result<Value, Error> {
    let rate = given(form, "rate").map(str::parse::<std::num::NonZeroU32>).transpose();
    let rate = rate.map_err(|_| Error::invalid("Enter a whole number, 1 or more.").at("rate"))?;
    let period = given(form, "grace").map(|text| grace(form).map(|_| text.to_owned()));
    Ok(json!(build!(StartDrain {
        agent_id: form.get("agent").to_owned(),
        bytes_per_second: rate.map(|megabytes| u64::from(megabytes.get()) << 20),
        max_grace_period: period.transpose()?,
    })))
}

async fn safeguard(
    cx: &Context,
    form: &Params,
    change: SafeguardChange,
    grace_period: Option<DurationInfo>,
) -> Result<Value, Error> {
    let (agent_id, volumes) = (form.get("agent").into(), vec![volume(cx, form).await?.resource]);
    let safeguard_volumes = SafeguardVolumes { agent_id, volumes, change, grace_period };
    Ok(json!(OperatorCall::SafeguardVolumes { safeguard_volumes }))
}
