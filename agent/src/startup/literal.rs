//! Keeps the literal reading of a flag for a work directory that was started with it. Otherwise an
//! upgrade would change the agent's hostname, attributes or resources although its flags are the
//! same. `config/declaration.rs` describes the two readings.

use agent_protocol::message::AgentInfo;
use resources::cluster::compatibility::{additive_attributes, equal_attributes};
use resources::resource::Resource;
use resources::set::Resources;
use tracing::warn;

use super::{detect, hardware, reconfiguration};
use crate::RunError;
use crate::config::Config;

/// Returns the configuration with the readings that continue the last start.
pub(crate) fn choose(config: &Config, last: Option<&AgentInfo>) -> Result<Config, RunError> {
    let mut chosen = config.clone();
    let Some(last) = last else { return Ok(chosen) };
    if config.literal.hostname.as_ref() == Some(&last.hostname) {
        report("hostname", &last.hostname, &config.hostname);
        chosen.hostname.clone_from(&last.hostname);
    }
    if let Some(literal) = &config.literal.attributes {
        let fit = |new| {
            let old = &last.attributes;
            (equal_attributes(old, new), additive_attributes(old, new).is_ok())
        };
        if fit(literal) > fit(&config.attributes) {
            let describe = reconfiguration::attributes;
            report("attributes", &describe(literal), &describe(&config.attributes));
            chosen.attributes.clone_from(literal);
        }
    }
    if let Some((resources, resource_names)) = config.literal.resources.clone() {
        let literal = Config { resources, resource_names, ..chosen.clone() };
        let old: Resources = last.resources.iter().collect();
        // The flag may have changed too, so neither reading needs to fit completely.
        let fit = |config: &Config| -> Result<_, RunError> {
            let is_detected = |it: &Resource| hardware::is_detected(config, it);
            let new = hardware::with_last_amounts(&detect::resources(config)?, last, is_detected);
            Ok((new == old, old.iter().filter(|resource| new.contains_one(resource)).count()))
        };
        if fit(&literal)? > fit(config)? {
            let describe = reconfiguration::describe;
            report("resources", &describe(&literal.resources), &describe(&config.resources));
            chosen = literal;
        }
    }
    Ok(chosen)
}

fn report(flag: &str, kept: &str, meant: &str) {
    warn!(
        "--{flag} is read as {kept:?}, as at the last start of this work directory; a new agent \
         would read {meant:?}. Rewrite the flag so that it has one meaning"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::parse_flags;
    use crate::startup::recovery::describe_agent;

    fn info(config: &Config) -> AgentInfo {
        describe_agent(config, detect::resources(config).unwrap())
    }

    #[test]
    fn a_work_directory_keeps_the_reading_of_its_last_start() {
        for text in ["ports:[80,443]", "ports:[1,2-8,9]", "ports:80", "CPUS:1", "x:{a,\r\nb}"] {
            let resources = format!("--resources=disk:1;{text}");
            let flags = [&resources, "--attributes='a:b;c:d'", "--hostname='h'"];
            let meant = parse_flags(&flags).unwrap();
            let mut released = meant.clone();
            (released.resources, released.resource_names) =
                meant.literal.resources.clone().unwrap();
            released.attributes = resources::format::parse::attributes("'a:b;c:d'").unwrap();
            released.hostname = "'h'".to_owned();
            assert_ne!(info(&meant).resources, info(&released).resources);
            assert_eq!(info(&choose(&meant, None).unwrap()), info(&meant));
            for last in [info(&meant), info(&released)] {
                assert_eq!(info(&choose(&meant, Some(&last)).unwrap()), last, "{text}");
            }
        }
    }
}
