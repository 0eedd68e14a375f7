//! Serves the metrics. A scrape needs the event loop and reads files, and either can hang. Each
//! format therefore has one scrape at a time, whose caller waits for a limited time.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use proto::mesos::v1::{Metric, agent};
use serde_json::Value;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{PROMETHEUS, Server, api, json_response, plain, ready_driver};
use crate::driver::View;
use crate::metrics;
use crate::startup::progress::Progress;

/// Half of Prometheus' default timeout.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The formats read different files, so one may work while the other hangs.
enum Format {
    Prometheus,
    Mesos,
}

/// `/metrics`.
pub(super) async fn prometheus(server: &Server) -> Response {
    let text = scrape(server, Format::Prometheus, metrics::prometheus).await;
    text.map_or_else(timed_out, |text| ([(CONTENT_TYPE, PROMETHEUS)], text).into_response())
}

/// `/metrics/snapshot`.
pub(super) async fn snapshot(server: &Server) -> Response {
    let values = scrape(server, Format::Mesos, metrics::snapshot).await;
    values.map_or_else(timed_out, |values| json_response(&Value::Object(values)))
}

/// `GET_METRICS`.
pub(super) async fn call(server: &Server, headers: &HeaderMap) -> Response {
    let Some(media) = edge::media::of_response(headers) else { return api::not_acceptable() };
    let values = scrape(server, Format::Mesos, metrics::snapshot).await;
    let Some(values) = values else { return timed_out() };
    let metrics = values.into_iter().map(|(name, value)| Metric { name, value: value.as_f64() });
    let response = agent::Response {
        r#type: Some(agent::response::Type::GetMetrics.into()),
        get_metrics: Some(agent::response::GetMetrics { metrics: metrics.collect() }),
        ..agent::Response::default()
    };
    api::encode(&response, media)
}

async fn scrape<T: Send + 'static>(
    server: &Server,
    format: Format,
    render: fn(Duration, &Progress, Option<&View>) -> T,
) -> Option<T> {
    let (uptime, progress) = (server.uptime(), Arc::clone(&server.progress));
    let Some(driver) = ready_driver(server) else { return Some(render(uptime, &progress, None)) };
    let scraping = async {
        let turn = Arc::clone(&driver.scrapes[format as usize]).lock_owned().await;
        // The task keeps the turn after a timeout, so that abandoned scrapes do not accumulate.
        let task = tokio::spawn(async move {
            let (_turn, view) = (turn, driver.view().await);
            spawn_blocking(move || render(uptime, &progress, view.as_ref())).await
        });
        task.await.ok()?.ok()
    };
    timeout(TIME_MAX, scraping).await.ok()?
}

fn timed_out() -> Response {
    let text = format!("Cannot collect the metrics within {TIME_MAX:?}; check the agent's disks");
    plain(StatusCode::SERVICE_UNAVAILABLE, text)
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::driver::{Handle, State};

    #[tokio::test(start_paused = true)]
    async fn scrapes_of_a_hung_loop_end_and_do_not_fill_its_queue() {
        let (inputs, inbox) = mpsc::channel(64);
        let driver = Handle::new(inputs, watch::channel(State::Ready).1, watch::channel(vec![]).1);
        let server = crate::http::tests::server(Some(driver));
        for _ in 0..3 {
            assert_eq!(prometheus(&server).await.status(), 503);
            assert_eq!(snapshot(&server).await.status(), 503);
            assert_eq!(call(&server, &HeaderMap::new()).await.status(), 503);
        }
        assert_eq!(inbox.len(), 2);
        drop(inbox);
        assert_eq!(prometheus(&server).await.status(), 200);
    }
}
