//! Moves a cluster into a virtual network and back.

use super::fixture::Ground;
use crate::check::slots::verdict::Failures;
use crate::cluster::Member;
use crate::cluster::network::Web;
use crate::cluster::process::Signal;

/// Restarts every process in its own network namespace, or in place if namespaces are unavailable.
pub(super) async fn lay(ground: &mut Ground) -> anyhow::Result<Option<Web>> {
    lay_with(ground, &[]).await
}

/// Like `set_up`, with these `NAME=VALUE` settings in the masters' environment.
pub(super) async fn lay_with(
    ground: &mut Ground,
    settings: &[&str],
) -> anyhow::Result<Option<Web>> {
    kill_all(ground).await?;
    let web = match Web::lay(&ground.cluster).await {
        Ok(web) => {
            let wrappers = ground.cluster.members().map(|member| {
                let mut wrapper = web.wrapper(member);
                if matches!(member, Member::Master(_)) && !settings.is_empty() {
                    wrapper.extend(["env"].iter().chain(settings).map(|word| (*word).to_owned()));
                }
                (member, wrapper)
            });
            ground.wrappers = wrappers.collect();
            Some(web)
        }
        Err(reason) => {
            ground.skipped.push(format!("network faults: {reason:#}"));
            None
        }
    };
    ground.start_dead()?;
    ground.settle(Failures::Forbidden).await?;
    Ok(web)
}

/// Restarts every process in the host's network.
pub(super) async fn take_up(ground: &mut Ground, web: Option<Web>) -> anyhow::Result<()> {
    kill_all(ground).await?;
    ground.wrappers.clear();
    if let Some(web) = web {
        web.end().await;
    }
    ground.start_dead()?;
    ground.settle(Failures::Forbidden).await.map(drop)
}

async fn kill_all(ground: &Ground) -> anyhow::Result<()> {
    let members: Vec<Member> = ground.cluster.members().collect();
    ground.cluster.end(&members, &[Signal::KILL]).await
}
