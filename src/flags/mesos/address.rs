//! Builds `--listen` and `--advertise` from the separate hosts and ports that Mesos takes.

use edge::address::Address;

use super::Daemon;
use crate::flags::sources::{Setting, Settings};

/// Adds the two flags, unless they are set.
pub(super) fn translate(daemon: Daemon, settings: &mut Settings<'_>) -> Result<(), String> {
    let default = settings.argument("listen").and_then(|it| it.get_default_values().first());
    let default = default.and_then(|it| Address::parse_lenient(it.to_str()?));
    let has_own_flag = settings.get("listen").is_some();
    let listen = combine(settings, "listen", ["ip", "port"], default)?;
    let advertise =
        combine(settings, "advertise", ["advertise-ip", "advertise-port"], listen.clone())?;
    let Some((listen, advertise)) = listen.zip(advertise).filter(|_| !has_own_flag) else {
        return Ok(());
    };
    let is_set = |name: &&str| settings.get(name).is_some();
    if !is_set(&"ip") && ["port", "advertise-ip"].iter().any(is_set) {
        let warning = format!("listening on {listen} only, unlike Mesos; set --ip or --listen");
        settings.warnings.push(warning);
    }
    // The agent's default would be the wildcard.
    if daemon == Daemon::Agent && listen.is_wildcard() && settings.get("hostname").is_none() {
        settings.all.push(Setting { name: "hostname".into(), value: advertise.host, origin: None });
    }
    Ok(())
}

/// Returns the address that `flag` ends up with. An invalid `flag` is left to its parser.
fn combine(
    settings: &mut Settings<'_>,
    flag: &str,
    parts: [&str; 2],
    default: Option<Address>,
) -> Result<Option<Address>, String> {
    let [host, port] = parts.map(|name| settings.get(name).filter(|it| !it.value.is_empty()));
    if let Some(own) = settings.value(flag).map(Address::parse_lenient) {
        let used = own.iter().flat_map(|own| [own.host.clone(), own.port.to_string()]);
        let differing = [host, port]
            .into_iter()
            .zip(used)
            .filter_map(|(it, used)| it.filter(|it| it.value != used));
        let warnings: Vec<String> = differing
            .map(|it| it.explain(&format!("--{} is ignored, because --{flag} is set", it.name)))
            .collect();
        settings.warnings.extend(warnings);
        return Ok(own);
    }
    let (Some(first), Some(mut address)) = (host.or(port), default.clone()) else {
        return Ok(default);
    };
    if let Some(host) = host {
        host.value.trim_matches(['[', ']']).clone_into(&mut address.host);
    }
    if let Some(port) = port {
        let invalid = format!("--{} '{}': expected a port number", port.name, port.value);
        address.port = port.value.parse().map_err(|_| port.explain(&invalid))?;
    }
    let origin = first.origin.clone().or_else(|| Some(format!("--{}", first.name)));
    settings.all.push(Setting { name: flag.to_owned(), value: address.to_string(), origin });
    Ok(Some(address))
}
