//! Cluster-wide settings that operators change with one command each: quota, weights, maintenance,
//! ACLs and role guards. A rule is checked before it is proposed and again in `apply`.

use resources::types::role::Role;

use super::audit_diff::Lines;
use crate::command::audit::AuditDiff;
use crate::command::rejection::Rejection;
use crate::command::{Code, Effect, Message, Response, level};
pub use crate::values::Rule;
use crate::{Moment, State};

impl Rule {
    /// Runs the validation that does not depend on the state.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check_form(&self) -> Result<(), Rejection> {
        match self {
            Self::Quota(update) => update.check_form(),
            Self::Weights(_)
            | Self::Guard(_)
            | Self::Principal(_)
            | Self::Team(_)
            | Self::Settings(_) => Ok(()),
            Self::Maintenance(update) => update.check_form(),
            Self::Acls(update) => update.check_form(),
        }
    }
}

impl State {
    /// Checks a rule before it is proposed. `apply` repeats the check.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would return now.
    pub fn check_rule(&self, rule: &Rule) -> Result<(), Rejection> {
        match rule {
            Rule::Quota(update) => self.check_quota(update),
            Rule::Weights(_) | Rule::Guard(_) => Ok(()),
            Rule::Maintenance(update) => self.check_maintenance(update),
            Rule::Principal(update) => self.check_principal(update),
            Rule::Team(update) => self.check_team_rule(update),
            Rule::Settings(update) => self.check_settings(update),
            Rule::Acls(update) => update.check_form(),
        }
    }

    pub(crate) fn set_rule(
        &mut self,
        now: Moment,
        rule: &Rule,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        self.check_rule(rule)?;
        let old = self.describe_settings(rule);
        let effects = match rule {
            Rule::Quota(update) => self.set_quota(update),
            Rule::Weights(update) => self.set_weights(update),
            Rule::Maintenance(update) => self.set_maintenance(now, update),
            Rule::Principal(update) => self.set_principal(now, update),
            Rule::Team(update) => self.on_team_rule(now, update),
            Rule::Settings(update) => self.set_settings(now, update),
            Rule::Acls(update) => self.set_acls(update),
            Rule::Guard(update) => self.set_guard(update),
        };
        if self.level() < level::AUDIT_DETAILS {
            return Ok((Response::RuleSet, effects));
        }
        Ok((Response::Amended(AuditDiff::between(&old, &self.describe_settings(rule))), effects))
    }

    /// Describes the current settings that a rule affects, one line each, for the audit diff.
    fn describe_settings(&self, rule: &Rule) -> Lines {
        match rule {
            Rule::Quota(update) => {
                let line =
                    |role: &Role| Some(Code::Quota(role.clone(), self.quota(role)?.clone()).into());
                update.configs.iter().map(|config| &config.role).filter_map(line).collect()
            }
            Rule::Weights(update) => {
                let line = |role: &Role| {
                    Some(Code::Weight(role.clone(), self.weight(role)?.clone()).into())
                };
                update.weights.keys().filter_map(line).collect()
            }
            Rule::Maintenance(_) => {
                let scheduled = self.maintenance().machines().map(|(machine, time)| {
                    Code::MachineScheduled(machine.clone(), time.start_ns, time.duration_ns)
                });
                let down = self
                    .maintenance()
                    .down
                    .iter()
                    .map(|machine| Code::MachineDown(machine.clone()));
                scheduled.chain(down).map(Message::from).collect()
            }
            Rule::Principal(update) => {
                let name = self.accounts().get(&update.name).map(|_| update.name.to_string());
                name.into_iter().map(Message::Verbatim).collect()
            }
            Rule::Team(update) => {
                let team = self.accounts().teams.0.get(&update.role).cloned();
                let line = |team| Code::Team(update.role.clone(), Box::new(team)).into();
                team.into_iter().map(line).collect()
            }
            Rule::Settings(_) => {
                self.settings().flags.split().map(|it| Code::Settings(it.into()).into()).collect()
            }
            Rule::Acls(_) => {
                self.acls().iter().map(|it| Message::Verbatim(it.to_string())).collect()
            }
            Rule::Guard(_) => self
                .guarded_roles()
                .iter()
                .map(|role| Code::RoleGuarded(role.clone()).into())
                .collect(),
        }
    }
}
