//! Uses the typed routes of the `client` crate on a real cluster, and through a failover.

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use client::schema::*;
use client::{Client, Error, Request};
use serde_json::json;

use crate::support::harness::{DEADLINE, DevCluster, ROLE};
use crate::support::wait;

fn reserved(name: &str, amount: f64) -> Resource {
    Resource::scalar(name, amount).reserved(ROLE, Some("ops"))
}

fn refusal<T: std::fmt::Debug>(result: Result<T, Error>) -> u16 {
    match result {
        Err(Error::Refused(response)) if response.error().is_some() => response.status.as_u16(),
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn typed_calls_work_and_execute_once_across_a_killed_leader() {
    let dev = DevCluster::start_with(3, 2, &["--master-flag=audit-trail-mb=16"]);
    let mut api =
        Client::new([dev.leader_address().await], None, None).unwrap().with_deadline(DEADLINE);
    wait::until("all masters are discovered", DEADLINE, async || {
        api.discover().await.unwrap();
        if api.masters().len() == 3 { Ok(()) } else { Err(api.masters().join(",")) }
    })
    .await
    .unwrap();
    let agent = dev.agent_id(0).await;
    let volume = Box::pin(transactions(&api, &agent)).await;
    has_fields::<AgentRow>(&api).await;
    has_fields::<RoleRow>(&api).await;
    has_fields::<ReservationRow>(&api).await;
    has_fields::<VolumeRow>(&api).await;
    has_fields::<OperationRow>(&api).await;
    has_fields::<FrameworkRow>(&api).await;
    has_fields::<TaskRow>(&api).await;
    Box::pin(operator_calls(&api, &volume)).await;
    Box::pin(jobs(&api, &volume)).await;
    Box::pin(services(&api)).await;
    Box::pin(administration(&api, &agent)).await;

    let reserve = Operation::reserve([Resource::scalar("mem", 1.0).reserved("once", None)]);
    let call = TransactionRequest::default().on(&agent, [reserve]);
    let mut events = api.watch(None).await.unwrap();
    let leader = Member::Master(dev.leader().await);
    let writers = (0..8).map(|writer| {
        let (api, call, dev) = (&api, &call, &dev);
        async move {
            for round in 0..10 {
                api.apply_transaction(call).send().await.unwrap();
                if (writer, round) == (3, 3) {
                    dev.cluster.signal(leader, Signal::KILL).unwrap();
                }
            }
        }
    });
    futures::future::join_all(writers).await;
    assert_eq!(api.reservations(&[("role", "once")]).await.unwrap()[0].quantities["mem"], 80.0);

    Box::pin(desired_state(&api)).await;
    let mut reserved = 0;
    loop {
        let event = tokio::time::timeout(DEADLINE, events.next()).await.unwrap().unwrap();
        match (event.kind, event.role.as_deref()) {
            (EventKind::ReservationUpdated, Some("once")) => reserved += 1,
            (EventKind::VolumeUpdated, Some("declared")) => break,
            _ => {}
        }
    }
    assert_eq!(reserved, 80);
}

async fn desired_state(api: &Client) {
    let state = DesiredState::default().volume(DesiredVolume::new("d", "declared", "16MiB"));
    let done = api.apply(&state).wait_for_agents(DEADLINE).send().await.unwrap();
    assert_eq!(done.volumes[0].change, ItemChange::Created);
    let remove = || api.apply_file("volumes: [{id: d, role: declared, absent: true}]");
    assert_eq!(remove().send().await.unwrap_err().reason(), ErrorReason::DataLoss);
    let plan = remove().allow_data_loss().dry_run().await.unwrap();
    assert_eq!(plan.volumes[0].change, ItemChange::Removed);
}

/// A row reads a missing key as its default, but the master refuses to sort by an unknown field.
async fn has_fields<T: Row + Default + serde::Serialize>(api: &Client) {
    for field in json!(T::default()).as_object().unwrap().keys() {
        api.search(T::KIND, &[("sort", field)]).await.unwrap();
    }
}

async fn transactions(api: &Client, agent: &str) -> Volume {
    let volume = |id, size| reserved("disk", size).volume(id, "data");
    let operations = [
        Operation::reserve([reserved("disk", 64.0)]),
        Operation::create([volume("v", 8.0), volume("other", 8.0)]),
        Operation::grow(volume("v", 8.0), reserved("disk", 8.0)),
        Operation::shrink(volume("v", 16.0), 4.0),
        Operation::destroy([volume("other", 8.0)]),
        Operation::unreserve([reserved("disk", 2.0)]),
    ];
    let body = TransactionRequest::default().on(agent, operations);
    let call = || api.apply_transaction(&body);
    let plan = call().dry_run().await.unwrap();
    assert!(plan.would_be_accepted, "{plan:?}");
    assert_eq!(refusal(call().if_version(plan.changes[0].resource_version + 1).send().await), 412);
    let done = call().key("k").wait_for_agents(DEADLINE).send().await.unwrap();
    assert_eq!(call().key("k").send().await.unwrap(), done);
    assert_eq!(call().dry_run().await.unwrap().failing[0].status, 400);

    let status = api.wait_for_transaction(&done.transaction_id, DEADLINE).await.unwrap();
    assert_eq!(api.transaction(&done.transaction_id).await.unwrap().as_ref(), Some(&status));
    assert_eq!(status.state, TransactionState::Finished);
    assert_eq!(api.operations(&[]).await.unwrap(), status.operations);
    assert_eq!(api.operation(&done.operation_ids[1]).await.unwrap().unwrap().kind, "CREATE");
    assert_eq!(api.overview().await.unwrap().roles[0].reserved["disk"], 62.0);
    let found = api.volumes(&[("confirmed", "true")]).await.unwrap().remove(0);
    assert_eq!((found.id.as_str(), found.size), ("v", 12.0));
    assert_eq!(refusal(api.volumes(&[("confirmed", "yes")]).await), 400);
    found
}

async fn operator_calls(api: &Client, volume: &Volume) {
    let agent_id = Id::from(volume.agent_id.as_str());
    for change in [SafeguardChange::Protect, SafeguardChange::Unprotect] {
        let (agent_id, volumes) = (agent_id.clone(), vec![volume.resource.clone()]);
        let call = SafeguardVolumes { agent_id, volumes, change, grace_period: None };
        api.safeguard_volumes(call).send().await.unwrap();
        assert_eq!(
            api.volumes(&[]).await.unwrap()[0].protected,
            change == SafeguardChange::Protect
        );
    }
    let guard_role = GuardRole { role: "guarded".to_owned(), guarded: true };
    assert!(api.guard_role(guard_role.clone()).dry_run().await.unwrap().after.is_some());
    let guard = Request::post("/api/v1", &json!(OperatorCall::GuardRole { guard_role }));
    assert_eq!(api.send(guard.random_key()).await.unwrap().body, "{}");

    let mut leased = reserved("mem", 1.0);
    let ttl = Label { key: "holdfast.ttl".to_owned(), value: Some("1hrs".to_owned()) };
    leased.reservations[0].labels = Some(Labels { labels: vec![ttl] });
    let call =
        TransactionRequest::default().on(&volume.agent_id, [Operation::reserve([leased.clone()])]);
    api.apply_transaction(&call).wait_for_agents(DEADLINE).send().await.unwrap();
    api.renew_reservations(RenewReservations { agent_id, resources: vec![leased] })
        .send()
        .await
        .unwrap();

    let operations = vec![Operation::reserve([reserved("cpus", 1e6)])];
    let findings = api.explain(Explain { operations, ..Explain::default() }).await.unwrap();
    assert_eq!(findings[0].check.as_deref(), Some("RESOURCES"));
}

async fn jobs(api: &Client, volume: &Volume) {
    let Volume { agent_id, role, id, .. } = volume.clone();
    let name = VolumeName { agent_id, role, id };
    assert_eq!(api.volume_ticket(&name, VolumeAccess::Export).await.unwrap().ticket.len(), 32);
    let scope = PurgeRequest::Role(ROLE.to_owned());
    let plan = api.start_purge(&scope).dry_run().await.unwrap();
    assert!(plan.objects.iter().any(|it| it.action == PurgeAction::Destroy), "{plan:?}");
    let scope = PurgeRequest::Role("empty".to_owned());
    let id = api.start_purge(&scope).send().await.unwrap().purge_id;
    let ended = api.cancel_purge(id).send().await.unwrap();
    assert_eq!(api.purge_status(id).await.unwrap().as_ref(), Some(&ended));
    assert_eq!(api.purges(&[]).await.unwrap(), [ended]);

    let body = StartMove { volume: Some(name), ..StartMove::default() };
    // A pattern without `..`, as written for 0.2.0.
    let MovePreview { to: target, from, dry_run } = api.start_move(&body).dry_run().await.unwrap();
    assert!(dry_run && from != target);
    let id = api.start_move(&body).send().await.unwrap().move_id;
    assert!(api.cancel_move(id).send().await.unwrap().ended_at.is_some());
    assert_eq!(api.move_status(id).await.unwrap().unwrap().to, target);
    assert_eq!(api.moves(&[]).await.unwrap().len(), 1);
}

async fn services(api: &Client) {
    let file = "{name: s, role: web, instances: 0, command: sleep 600, resources: {cpus: 0.1}}";
    assert_eq!(api.apply_service_file(file).send().await.unwrap().change, ServiceChange::Created);
    let service = api.services().await.unwrap().remove(0);
    let again = api.apply_service(&service.definition).send().await.unwrap();
    assert_eq!(again.change, ServiceChange::Unchanged);
    assert_eq!(api.scale_service("s", 1).dry_run().await.unwrap().change, ServiceChange::Updated);
    assert_eq!(api.service("s").await.unwrap().unwrap().desired, 0);
    assert!(api.restart_service("s", None).dry_run().await.unwrap().dry_run);
    assert_eq!(refusal(api.replace_instance("s", "s").send().await), 400);
    let kill = KillTask { framework_id: service.framework_id, task_id: "t".into(), grace: None };
    assert_eq!(refusal(api.kill_task(&kill).send().await), 404);
    basic_definitions(api, service.definition.resources).await;
    assert_eq!(api.delete_service("s").send().await.unwrap().change, ServiceChange::Deleted);
    assert_eq!(api.service("other").await.unwrap(), None);
}

/// A literal that was written for 0.2.0 compiles, and removes no newer key.
async fn basic_definitions(api: &Client, resources: ServiceResources) {
    let basic = ServiceDefinition {
        name: "s".into(),
        role: "web".into(),
        instances: Some(0),
        user: None,
        image: None,
        command: Some("true".into()),
        env: [].into(),
        uris: vec![],
        resources,
        ports: vec![],
        volumes: vec![],
        health: None,
        placement: None,
        wait_for_peers: false,
        stop_grace: None,
    };
    assert_eq!(api.apply_service(&basic).send().await.unwrap().change, ServiceChange::Updated);
    let stored = api.call(routes::get_service("s")).send().await.unwrap().definition;
    let full = FullServiceDefinition { max_unavailable: Some(2), ..stored };
    api.call(routes::apply_service(&full)).send().await.unwrap();
    assert_eq!(refusal(api.apply_service(&basic).send().await), 400);
}

async fn administration(api: &Client, agent: &str) {
    assert_eq!(api.stale().agents(&[]).await.unwrap().len(), 2);
    assert!(api.gone_agents(&[]).await.unwrap().is_empty());
    assert_eq!(api.agent(agent).await.unwrap().unwrap().activation, AgentActivation::Active);
    assert!(api.adopt_agent(agent).dry_run().await.unwrap().would_be_accepted);
    assert!(api.set_agent_principal(agent, None).dry_run().await.unwrap().would_be_accepted);
    assert_eq!(refusal(api.reconcile_agent(agent, &ReconcileRequest::default()).send().await), 409);

    assert_eq!(api.server().await.unwrap().members.len(), 3);
    assert_eq!(api.promote_server(9).dry_run().await.unwrap().failing[0].status, 404);
    assert_eq!(api.acls().await.unwrap().source, AclSource::None);
    assert!(api.may("view_roles", Some(ROLE)).await.unwrap());
    assert!(api.audit(Some(0), 100).await.unwrap().iter().any(|it| it.call == "TRANSACTION"));
    assert!(!api.verify_audit_log().await.unwrap().is_empty());
    assert!(!api.snapshot().await.unwrap().is_empty());
    let document: serde_json::Value = api.get("/api/v1/openapi.json").await.unwrap();
    assert_eq!(document, openapi::document());
}
