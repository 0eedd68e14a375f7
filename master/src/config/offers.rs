//! Validates the flags for the allocator, the agent whitelist and role weights.

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::message::Domain;
use edge::{flag_value, input};
use resources::cluster::weight::{InvalidWeight, Weight};
use resources::resource::quantity::Quantities;
use resources::types::role::Role;

use super::flags::duration_text;
use super::{ConfigError, Flags, QUOTED_CHARACTERS_MAX};
use crate::allocator::Settings;
use crate::allocator::types::MinAllocatable;

impl Flags {
    /// Builds the allocator settings.
    ///
    /// # Errors
    /// Fails on the first invalid flag or unreadable file.
    pub(super) fn allocator(&self, domain: Option<&Domain>) -> Result<Settings, ConfigError> {
        let excluded = self.fair_sharing_excluded_resource_names.as_deref().unwrap_or_default();
        Ok(Settings {
            allocation_interval: self.allocation_interval,
            min_allocatable: self.min_allocatable()?,
            filter_gpu_resources: self.filter_gpu_resources,
            whitelist: self.agent_whitelist()?,
            recovery_timeout: self.allocator_recovery_timeout,
            recovery_percent: percent(self.allocator_agent_recovery_factor),
            excluded_from_fairness: input::list(excluded).map(str::to_owned).collect(),
            region: domain.map(|domain| domain.region.clone()),
        })
    }

    fn min_allocatable(&self) -> Result<MinAllocatable, ConfigError> {
        let parts = self.min_allocatable_resources.split('|').map(str::trim);
        let parts = parts.filter(|part| !part.is_empty()).map(|part| {
            let parse = |text: String| Quantities::parse(&text).map_err(|error| error.to_string());
            input::declaration::quantities(part).and_then(parse).map_err(|reason| {
                ConfigError::Value {
                    flag: "min-allocatable-resources",
                    value: part.to_owned(),
                    reason,
                }
            })
        });
        Ok(MinAllocatable(parts.collect::<Result<_, _>>()?))
    }

    /// Reads the whitelisted hostnames. Returns `None` if all agents are offered.
    fn agent_whitelist(&self) -> Result<Option<BTreeSet<String>>, ConfigError> {
        let Some(given) = self.whitelist.as_deref().filter(|given| *given != "*") else {
            return Ok(None);
        };
        let text = input::read_file(flag_value::path(given));
        let text = text.map_err(|error| ConfigError::File {
            flag: "whitelist",
            path: given.chars().take(QUOTED_CHARACTERS_MAX).collect(),
            reason: error.to_string(),
        })?;
        let names = input::lines(&text).flat_map(input::list);
        Ok(Some(names.map(str::to_owned).collect()))
    }

    /// Parses `--weights`.
    ///
    /// # Errors
    /// Fails on the first entry that is malformed or names a role that is not allowed.
    pub(super) fn role_weights(
        &self,
        allowed: Option<&BTreeSet<Role>>,
    ) -> Result<BTreeMap<Role, Weight>, ConfigError> {
        let text = self.weights.as_deref().unwrap_or_default();
        let entries = input::list(text).map(|entry| {
            let fail = |reason: String| ConfigError::Value {
                flag: "weights",
                value: entry.to_owned(),
                reason,
            };
            let (role, weight) =
                entry.split_once('=').ok_or_else(|| fail("expected role=weight".to_owned()))?;
            let (role, weight) = (input::unquote(role), input::unquote(weight));
            let role = Role::parse(role).map_err(|error| fail(error.to_string()))?;
            if allowed.is_some_and(|allowed| !allowed.contains(&role)) {
                return Err(fail("expected a role of --roles".to_owned()));
            }
            Ok((role, weight.parse().map_err(|error: InvalidWeight| fail(error.to_string()))?))
        });
        entries.collect()
    }

    /// Returns these flags under their Mesos names.
    pub(super) fn offer_values(&self) -> Vec<(String, String)> {
        let mut values = vec![
            ("allocation_interval", duration_text(self.allocation_interval)),
            ("min_allocatable_resources", self.min_allocatable_resources.clone()),
            ("filter_gpu_resources", self.filter_gpu_resources.to_string()),
            ("agent_reregister_timeout", duration_text(self.agent_reregister_timeout)),
            ("allocator_recovery_timeout", duration_text(self.allocator_recovery_timeout)),
            ("allocator_agent_recovery_factor", self.allocator_agent_recovery_factor.to_string()),
        ];
        values.extend(self.offer_timeout.map(|value| ("offer_timeout", duration_text(value))));
        values.extend(self.whitelist.clone().map(|value| ("whitelist", value)));
        values.extend(self.weights.clone().map(|value| ("weights", value)));
        let excluded = self.fair_sharing_excluded_resource_names.clone();
        values.extend(excluded.map(|value| ("fair_sharing_excluded_resource_names", value)));
        values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// Converts a fraction to a rounded percentage.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the flag is restricted to the range 0 to 1"
)]
fn percent(share: f64) -> usize {
    (share * 100.0).round() as usize
}
