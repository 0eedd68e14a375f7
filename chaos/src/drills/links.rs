//! Moves a cluster into a virtual network and back.

use super::fixture::Fixture;
use crate::check::slots::verdict::Failures;
use crate::cluster::Member;
use crate::cluster::network::Network;
use crate::cluster::process::Signal;

/// Restarts every process in its own network namespace, or in place if namespaces are unavailable.
pub(super) async fn set_up(fixture: &mut Fixture) -> anyhow::Result<Option<Network>> {
    set_up_with(fixture, &[]).await
}

/// Like `set_up`, with these `NAME=VALUE` settings in the masters' environment.
pub(super) async fn set_up_with(
    fixture: &mut Fixture,
    settings: &[&str],
) -> anyhow::Result<Option<Network>> {
    kill_all(fixture).await?;
    let network = match Network::create(&fixture.cluster).await {
        Ok(network) => {
            for member in fixture.cluster.members() {
                let wrapper = fixture.wrappers.entry(member).or_default();
                wrapper.extend(network.wrapper(member));
                if matches!(member, Member::Master(_)) && !settings.is_empty() {
                    wrapper.extend(["env"].iter().chain(settings).map(|word| (*word).to_owned()));
                }
            }
            Some(network)
        }
        Err(reason) => {
            fixture.skipped.push(format!("network faults: {reason:#}"));
            None
        }
    };
    fixture.start_dead()?;
    fixture.settle(Failures::Forbidden).await?;
    Ok(network)
}

/// Restarts every process in the host's network.
pub(super) async fn tear_down(
    fixture: &mut Fixture,
    network: Option<Network>,
) -> anyhow::Result<()> {
    kill_all(fixture).await?;
    fixture.wrappers.clear();
    if let Some(network) = network {
        network.shutdown().await;
    }
    fixture.start_dead()?;
    fixture.settle(Failures::Forbidden).await.map(drop)
}

/// Kills all masters and agents, and waits for their exit.
pub(super) async fn kill_all(fixture: &Fixture) -> anyhow::Result<()> {
    let members: Vec<Member> = fixture.cluster.members().collect();
    fixture.cluster.terminate(&members, &[Signal::KILL]).await
}
