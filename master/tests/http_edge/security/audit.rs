//! Checks that the audit log records accepted, rejected and dry-run requests completely and in
//! order.

use serde_json::{Value, json};

use crate::security::authz::secured_cluster_with;
use crate::support::calls::{call, reservation, reserved_cpus, send};
use crate::support::{Cluster, client, json, until_some};

#[tokio::test(flavor = "multi_thread")]
async fn every_request_is_audited_with_its_outcome() {
    let (_cluster, leader, agent) = secured_cluster_with(&["--audit-trail-mb=8"]).await;
    let post = |query: &str, call: &Value| {
        client().post(format!("http://{leader}/api/v1{query}")).json(call)
    };
    let send_as = |name: &'static str, request: reqwest::RequestBuilder| {
        send(request.basic_auth(name, Some(name)))
    };
    let reserve = reservation(&agent, 2.0);
    let accepted = send_as("ops", post("", &reserve)).await;
    assert_eq!(accepted.status, 202, "{}", accepted.text);
    let operation_id = accepted.header("holdfast-operation-id").unwrap().to_owned();
    let denied_call: Value =
        serde_json::from_str(&reserve.to_string().replace("\"ops\"", "\"denied\"")).unwrap();
    for _ in 0..3 {
        assert_eq!(send_as("denied", post("", &denied_call)).await.status, 403);
    }
    assert_eq!(
        send_as("ops", post("", &denied_call).header("idempotency-key", "k")).await.status,
        400
    );
    assert_eq!(send(post("", &reserve)).await.status, 401);
    assert_eq!(send_as("ops", post("?dry_run=%74rue", &reserve)).await.status, 200);

    let audit_log = until_some("the refusals on record", async || {
        let audit_log = json(&leader, "/api/v1/audit?limit=100").await?;
        let with_outcome = |outcome: &str| {
            let entries = audit_log.as_array().unwrap().iter();
            entries.filter(|entry| entry["outcome"] == outcome).cloned().collect::<Vec<_>>()
        };
        let (refused, dry_run) = (with_outcome("refused"), with_outcome("tried"));
        let count = |with_outcome: &[Value]| {
            with_outcome.iter().map(|e| e["times"].as_u64().unwrap()).sum::<u64>()
        };
        (count(&refused) == 5 && count(&dry_run) == 1).then_some((
            with_outcome("accepted"),
            refused,
            dry_run,
        ))
    });
    let (allowed, refused, dry_run) = audit_log.await;
    let reserved = allowed.iter().find(|entry| entry["call"] == "RESERVE").unwrap();
    assert_eq!(reserved["principal"], "ops");
    assert_eq!(reserved["agent_id"], agent.id.as_str());
    assert_eq!(reserved["operation_ids"], json!([operation_id]));
    assert!(reserved["source"].as_str().unwrap().starts_with("127.0.0.1:"), "{reserved}");
    assert_eq!(reserved["before"].as_array().unwrap().len(), 1, "{reserved}");
    assert!(reserved["after"][0].as_str().unwrap().contains("ads"), "{reserved}");
    let denied = refused.iter().find(|entry| entry["principal"] == "denied").unwrap();
    assert_eq!(denied["call"], "RESERVE");
    for key in ["call", "agent_id", "before", "after"] {
        assert_eq!(dry_run[0][key], reserved[key]);
    }
    assert!(denied["detail"].as_str().unwrap().starts_with("403"), "{denied}");
    assert!(refused.iter().any(|entry| entry["principal"].is_null()), "{refused:?}");
    assert_eq!(dry_run[0]["principal"], "ops");

    let full_result = json(&leader, "/api/v1/audit/verify").await.unwrap();
    assert_eq!(full_result.as_array().unwrap().len(), 1, "{full_result}");
    assert_eq!(full_result[0]["sha256"].as_str().unwrap().len(), 64);
}

/// An exporter can page through the log by resuming after the last index.
#[tokio::test(flavor = "multi_thread")]
async fn audit_log_can_be_paged() {
    let (_cluster, leader, agent) = secured_cluster_with(&["--audit-trail-mb=8"]).await;
    for _ in 0..5 {
        let call = json!({"type": "RESERVE_RESOURCES", "reserve_resources": {
            "agent_id": {"value": agent.id.as_str()}, "resources": [reserved_cpus("ads", 0.1)]}});
        let request = client().post(format!("http://{leader}/api/v1")).json(&call);
        assert_eq!(send(request.basic_auth("ops", Some("ops"))).await.status, 202);
    }
    let full_result = json(&leader, "/api/v1/audit?after=0&limit=1000").await.unwrap();
    let (mut after, mut paged) = (0, Vec::new());
    loop {
        let page = json(&leader, &format!("/api/v1/audit?after={after}&limit=2")).await.unwrap();
        let page = page.as_array().unwrap().clone();
        let Some(last) = page.last() else { break };
        after = last["index"].as_u64().unwrap();
        paged.extend(page);
    }
    assert_eq!(json!(paged), full_result);
    assert!(paged.len() >= 6, "{paged:?}");
    let last = json(&leader, "/api/v1/audit?limit=2").await.unwrap();
    assert_eq!(last.as_array().unwrap()[..], paged[paged.len() - 2..]);
}

/// Waits for an audit entry with this call and outcome, and returns the newest.
pub(crate) async fn wait_for_audit_entry(leader: &str, call: &str, outcome: &str) -> Value {
    until_some(call, async || {
        let audit_log = json(leader, "/api/v1/audit").await?;
        audit_log
            .as_array()?
            .iter()
            .rfind(|it| it["call"] == call && it["outcome"] == outcome)
            .cloned()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_rejections_and_weight_changes_are_audited() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"{"credentials": [{"principal": "a", "secret": "a"}]}"#).unwrap();
    let credentials = &format!("--credentials={}", file.path().display());
    let flags = ["--audit-trail-mb=8", credentials, "--authenticate-http-frameworks"];
    let cluster = Cluster::start(3, 3, &flags).await;
    let leader = cluster.leader().await;
    let follower = cluster.addresses.iter().find(|address| **address != leader).unwrap();
    let request = client().post(format!("http://{follower}/api/v1/scheduler")).json(&json!({}));
    assert_eq!(send(request).await.status, 401);
    wait_for_audit_entry(&leader, "/api/v1/scheduler", "refused").await;

    let set_weight = |weight: f64| {
        json!({"type": "UPDATE_WEIGHTS",
            "update_weights": {"weight_infos": [{"role": "ads", "weight": weight}]}})
    };
    assert_eq!(call(&leader, "", &set_weight(2.5)).await.status, 200);
    let dry_run = call(&leader, "?dry_run=true", &set_weight(3.5)).await.json();
    assert_eq!(call(&leader, "", &set_weight(3.5)).await.status, 200);
    for record in [dry_run, wait_for_audit_entry(&leader, "UPDATE_WEIGHTS", "accepted").await] {
        assert_eq!(record["before"], json!(["weight of ads: 2.5"]));
        assert_eq!(record["after"], json!(["weight of ads: 3.5"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_name_and_agent_are_the_same_for_every_outcome() {
    let (_cluster, leader, agent) = secured_cluster_with(&["--audit-trail-mb=8"]).await;
    let send_as = async |name: &str, query: &str, call: &Value| {
        let request = client().post(format!("http://{leader}/api/v1{query}")).json(call);
        send(request.basic_auth(name, Some(name))).await
    };
    let agent_call = |kind: &str, id: &str| {
        let body = json!({"agent_id": {"value": id}});
        json!({"type": kind, kind.to_lowercase(): body})
    };
    assert_eq!(send_as("ops", "", &agent_call("MARK_AGENT_GONE", "c-S9")).await.status, 404);
    assert_eq!(send_as("ops", "?after=x", &json!({"type": "SUBSCRIBE"})).await.status, 400);
    let deactivate = agent_call("DEACTIVATE_AGENT", agent.id.as_str());
    assert_eq!(send_as("denied", "", &deactivate).await.status, 403);
    let dry_run = send_as("ops", "?dry_run=true", &deactivate).await.json();
    assert_eq!(send_as("ops", "", &deactivate).await.status, 200);

    for outcome in ["refused", "tried", "accepted"] {
        assert_eq!(
            wait_for_audit_entry(&leader, "DEACTIVATE", outcome).await["agent_id"],
            agent.id.as_str()
        );
    }
    for record in [dry_run, wait_for_audit_entry(&leader, "DEACTIVATE", "accepted").await] {
        assert_eq!(record["before"], json!([format!("agent {}: ACTIVE", agent.id)]));
        assert_eq!(record["after"], json!([format!("agent {}: DEACTIVATED", agent.id)]));
    }
    let audit_log = json(&leader, "/api/v1/audit").await.unwrap();
    let refused =
        audit_log.as_array().unwrap().iter().filter(|entry| entry["outcome"] == "refused");
    let calls: Vec<_> = refused.map(|entry| entry["call"].clone()).collect();
    assert_eq!(calls, ["MARK_GONE", "DEACTIVATE"], "each once, and no read");
    let detail = wait_for_audit_entry(&leader, "MARK_GONE", "refused").await["detail"].to_string();
    assert!(detail.contains("gone c-S9: rejected"), "lacks the request or the reason: {detail}");
}
