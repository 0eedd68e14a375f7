//! The step of `holdfast bench agents` that reads the whole state.

use std::time::{Duration, Instant};

use chaos::client::wait;
use serde_json::json;

use super::{Bench, DEADLINE, format_latencies, print_line};

/// Number of reads in each format.
const READS: usize = 7;

/// The masters are idle if they use at most half a CPU for this long.
const IDLE_WINDOW: Duration = Duration::from_secs(2);

impl Bench {
    /// Waits for background work such as a snapshot to end, so that it does not count towards the
    /// next step.
    pub(super) async fn wait_until_idle(&self) -> Result<(), String> {
        let waited = wait::until("the masters are idle", DEADLINE, async || {
            let masters = 0..self.cluster.masters().len();
            let meters: Vec<_> = masters.map(|it| self.meter(it)).collect::<Result<_, _>>()?;
            wait::sleep(IDLE_WINDOW).await;
            let cpu_times = meters.iter().map(|meter| meter.read().map(|(_, cpu)| cpu));
            match cpu_times.sum::<Result<Duration, _>>()? {
                cpu if cpu > IDLE_WINDOW / 2 => {
                    Err(format!("they took {cpu:?} in {IDLE_WINDOW:?}"))
                }
                _ => Ok(()),
            }
        });
        waited.await.map_err(|error| format!("{error:#}"))
    }

    /// Measures reads of the whole state in each format.
    pub(super) async fn read_state(&self, leader: usize) -> Result<(), String> {
        let (address, call) = (&self.cluster.masters()[leader], json!({"type": "GET_STATE"}));
        for (name, path, call, accept) in [
            ("/state", "/state", None, "application/json"),
            ("GET_STATE as JSON", "/api/v1", Some(&call), "application/json"),
            ("GET_STATE as protobuf", "/api/v1", Some(&call), "application/x-protobuf"),
        ] {
            let before = self.resident(leader)?;
            let (mut times, mut size, mut growth_kib) = (Vec::new(), 0, 0);
            for _ in 0..READS {
                let begin = Instant::now();
                // Read on a worker thread, or this thread would be woken for every chunk.
                let (client, address, call) = (self.client.clone(), address.clone(), call.cloned());
                let read = async move { client.drain(&address, path, call.as_ref(), accept).await };
                let read = tokio::spawn(read).await.map_err(|error| error.to_string())?;
                size = read.map_err(|error| format!("{name}: {error}"))?;
                times.push(begin.elapsed());
                growth_kib = growth_kib.max(self.resident(leader)?.saturating_sub(before));
            }
            times.sort_unstable();
            print_line(&format!(
                "{name}: {}, {}; up to {growth_kib} KiB more",
                crate::cli::output::human::size(size as u64),
                format_latencies(&times)
            ))?;
        }
        Ok(())
    }
}
