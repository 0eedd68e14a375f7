//! The principals that are created at run time. The API layer and the agents enforce their rights.

use std::sync::Arc;

use agent_protocol::account::{ACCOUNTS_MAX, Account, Accounts, FileSecret, Rights};
use agent_protocol::rotated::RotatedSecret;
use resources::types::id::Principal;
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use crate::command::Effect;
use crate::command::rejection::Rejection;
use crate::command::service::secret::{Encrypted, SecretId};
pub use crate::values::{PrincipalAction, PrincipalRefusal, PrincipalUpdate};
use crate::{Moment, State};

/// Maximum number of services that a refusal names.
const NAMED_MAX: usize = 20;

/// Names the secret of a framework's driver. No secret of a service has the role `*`.
#[must_use]
pub fn driver_secret_id(name: &Principal) -> SecretId {
    SecretId::new(&Role::star(), name.as_str())
}

impl State {
    /// Returns the encrypted secrets of the frameworks that use libmesos.
    pub fn driver_secrets(&self) -> impl Iterator<Item = (&SecretId, &Encrypted)> {
        self.cluster.driver_secrets.iter()
    }

    /// Returns the encrypted secret of a framework, if it uses libmesos.
    #[must_use]
    pub fn driver_secret(&self, name: &Principal) -> Option<&Encrypted> {
        self.cluster.driver_secrets.get(&driver_secret_id(name))
    }

    pub(crate) fn rekey_driver_secret(
        &mut self,
        (id, old, new): &(SecretId, RawMessage, Encrypted),
    ) {
        if self.cluster.driver_secrets.get(id).is_some_and(|it| it.fingerprint == *old) {
            self.cluster.driver_secrets.insert_mut(id.clone(), new.clone());
        }
    }

    /// Another request may have taken the principal over since the leader's read.
    fn is_adopted_by(&self, update: &PrincipalUpdate) -> bool {
        let account = self.cluster.accounts.by_name.get(&update.name);
        update.adopts && account.is_none_or(|it| it.file_secret.is_none())
    }

    /// Returns the principals.
    #[must_use]
    pub const fn accounts(&self) -> &Arc<Accounts> {
        &self.cluster.accounts
    }

    pub(super) fn check_principal(&self, update: &PrincipalUpdate) -> Result<(), Rejection> {
        let reject = |refusal| Rejection::Principal { name: update.name.to_string(), refusal };
        self.principal_refusal(update).map(reject).map_or(Ok(()), Err)
    }

    fn principal_refusal(&self, update: &PrincipalUpdate) -> Option<PrincipalRefusal> {
        let (PrincipalUpdate { name, action, .. }, accounts) = (update, &self.cluster.accounts);
        let rotated = &accounts.rotated;
        match (action, accounts.get(name)) {
            (PrincipalAction::Reinstate(secret), _) => {
                (secret.version <= rotated.version(name)).then_some(PrincipalRefusal::UsedSecret)
            }
            (PrincipalAction::RotateInFile(_), _)
                if rotated.0.len() >= ACCOUNTS_MAX && !rotated.0.contains_key(name) =>
            {
                Some(PrincipalRefusal::TooMany(ACCOUNTS_MAX))
            }
            (PrincipalAction::Redefine(rights), _) if self.is_adopted_by(update) => {
                self.transfer_refusal(name, None).or_else(|| self.roles_refusal(name, rights))
            }
            (PrincipalAction::Delete { new_owner, .. }, _) if self.is_adopted_by(update) => {
                self.transfer_refusal(name, new_owner.as_ref())
            }
            (
                PrincipalAction::Redefine(rights),
                Some(Account { rights: Rights::Framework { .. }, .. }),
            ) => self.roles_refusal(name, rights),
            (PrincipalAction::Redefine(_), Some(_)) => Some(PrincipalRefusal::NoFramework),
            (PrincipalAction::Create(..), Some(_)) => Some(PrincipalRefusal::Exists),
            (PrincipalAction::Create(..), None) if accounts.current().count() >= ACCOUNTS_MAX => {
                Some(PrincipalRefusal::TooMany(ACCOUNTS_MAX))
            }
            (PrincipalAction::Create(_, digest), None)
            | (PrincipalAction::Rotate(digest), Some(_))
            | (PrincipalAction::RotateInFile(digest), _) => {
                let current = accounts.current().filter_map(|(_, it)| it.digest.as_ref());
                let current = current.chain(rotated.0.values().map(|it| &it.digest));
                let is_used = current.chain(&accounts.revoked).any(|it| it == digest);
                is_used.then_some(PrincipalRefusal::UsedSecret)
            }
            (_, None) => Some(PrincipalRefusal::Unknown),
            // An agent has no say over a secret whose history the masters know.
            (PrincipalAction::Revoke(digest), Some(account)) => {
                let applies = account.is_restored && account.digest.as_ref() == Some(digest);
                (!applies).then_some(PrincipalRefusal::Unknown)
            }
            (PrincipalAction::Delete { new_owner, has_file_admin, .. }, Some(account)) => {
                let mut others = accounts.current().filter(|(other, _)| *other != name);
                let keeps_admin = *has_file_admin
                    || account.rights != Rights::Admin
                    || others.any(|(_, it)| it.rights == Rights::Admin && it.digest.is_some());
                if !keeps_admin {
                    return Some(PrincipalRefusal::LastAdmin);
                }
                self.transfer_refusal(name, new_owner.as_ref())
            }
        }
    }

    /// A framework would keep its offers in a withdrawn role, and be locked out at a failover.
    fn roles_refusal(&self, name: &Principal, rights: &Rights) -> Option<PrincipalRefusal> {
        let Rights::Framework { roles, .. } = rights else {
            return Some(PrincipalRefusal::NoFramework);
        };
        let own = self.frameworks().filter(|it| it.info.principal.as_ref() == Some(name));
        let lost = own.flat_map(|it| &it.info.roles).find(|role| !roles.contains(*role));
        lost.cloned().map(PrincipalRefusal::RoleInUse)
    }

    /// Checks that the services of `name` keep running under `new_owner`. The API layer has checked
    /// their users, and the ACLs of an owner from the credentials file.
    fn transfer_refusal(
        &self,
        name: &Principal,
        new_owner: Option<&Principal>,
    ) -> Option<PrincipalRefusal> {
        let mut owned = self.owned_services(name);
        let Some(new_owner) = new_owner else {
            let names: Vec<_> = owned.take(NAMED_MAX).map(|(name, _)| name.to_owned()).collect();
            return (!names.is_empty()).then_some(PrincipalRefusal::OwnsServices(names));
        };
        owned.find_map(|(service, role)| {
            let may_run = |it: &Account| it.rights == Rights::Admin || it.manages(role);
            if new_owner == name
                || !self.cluster.accounts.by_name.get(new_owner).is_none_or(may_run)
            {
                return Some(PrincipalRefusal::UnfitOwner(service.to_owned()));
            }
            self.guarded_roles().contains(role).then(|| PrincipalRefusal::Guarded(role.clone()))
        })
    }

    /// Returns the accounts with a new version, so that the agents get the change.
    pub(crate) fn change_accounts(&mut self, now: Moment) -> &mut Accounts {
        let accounts = Arc::make_mut(&mut self.cluster.accounts);
        accounts.version = now.wall.as_nanos().max(accounts.version.saturating_add(1));
        accounts
    }

    pub(super) fn set_principal(&mut self, now: Moment, update: &PrincipalUpdate) -> Vec<Effect> {
        let name = &update.name;
        match &update.action {
            PrincipalAction::RotateInFile(digest) => {
                let next = self.cluster.accounts.rotated.version(name).saturating_add(1);
                let version = now.wall.as_nanos().max(next);
                self.set_rotated(now, name, RotatedSecret { version, digest: digest.clone() });
            }
            PrincipalAction::Reinstate(secret) => self.set_rotated(now, name, secret.clone()),
            PrincipalAction::Redefine(rights) if !self.is_adopted_by(update) => {
                if let Some(account) = self.change_accounts(now).by_name.get_mut(name) {
                    account.rights = rights.clone();
                }
            }
            PrincipalAction::Create(..)
            | PrincipalAction::Rotate(_)
            | PrincipalAction::Revoke(_)
            | PrincipalAction::Delete { .. }
            | PrincipalAction::Redefine(_) => return self.replace_account(now, update),
        }
        Vec::new()
    }

    fn set_rotated(&mut self, now: Moment, name: &Principal, secret: RotatedSecret) {
        let accounts = self.change_accounts(now);
        if let Some(old) = accounts.rotated.0.insert(name.clone(), secret) {
            accounts.revoke(&old.digest);
        }
    }

    fn replace_account(&mut self, now: Moment, update: &PrincipalUpdate) -> Vec<Effect> {
        let PrincipalUpdate { name, action, more_roles, driver_secret, .. } = update;
        let is_adopted = self.is_adopted_by(update);
        self.cluster.driver_secrets.remove_mut(&driver_secret_id(name));
        if let Some(secret) = driver_secret {
            self.cluster.driver_secrets.insert_mut(driver_secret_id(name), secret.clone());
        }
        let accounts = self.change_accounts(now);
        let old = accounts.by_name.remove(name);
        if let Some(digest) = old.as_ref().and_then(|it| it.digest.as_ref()) {
            accounts.revoke(digest);
        }
        if accounts.by_name.len() >= ACCOUNTS_MAX {
            let deleted = accounts.by_name.iter().filter(|(_, it)| it.rights == Rights::Deleted);
            // Without its account, an entry in the credentials file would be valid again.
            let deleted = deleted.filter(|(_, it)| it.file_secret.is_none());
            let oldest = deleted.min_by_key(|(_, it)| it.updated_at).map(|(name, _)| name.clone());
            accounts.by_name.retain(|name, _| Some(name) != oldest.as_ref());
        }
        let is_in_file = is_adopted || old.as_ref().is_some_and(|it| it.file_secret.is_some());
        let keeps_secret = matches!(action, PrincipalAction::Redefine(_));
        let file_secret = is_in_file.then_some(if keeps_secret {
            FileSecret::Valid
        } else {
            FileSecret::Revoked
        });
        let kept = old.map_or((Rights::Deleted, [].into()), |it| (it.rights, it.more_roles));
        let ((rights, more_roles), digest) = match action {
            PrincipalAction::Create(rights, digest) => {
                ((rights.clone(), more_roles.clone()), Some(digest.clone()))
            }
            PrincipalAction::Rotate(digest) => (kept, Some(digest.clone())),
            PrincipalAction::Revoke(_)
            | PrincipalAction::RotateInFile(_)
            | PrincipalAction::Reinstate(_) => (kept, None),
            PrincipalAction::Redefine(rights) => ((rights.clone(), [].into()), None),
            PrincipalAction::Delete { .. } => ((Rights::Deleted, [].into()), None),
        };
        let account = Account {
            rights,
            digest,
            updated_at: now.wall,
            is_restored: false,
            more_roles,
            file_secret,
        };
        accounts.by_name.insert(name.clone(), account);
        let PrincipalAction::Delete { new_owner, caller, .. } = action else { return Vec::new() };
        self.on_principal_deleted(now, name, new_owner.as_ref().or(caller.as_ref()))
    }

    pub(crate) fn mark_accounts_restored(&mut self) {
        let accounts = Arc::make_mut(&mut self.cluster.accounts);
        accounts.is_restore_open = !accounts.by_name.is_empty();
        accounts.by_name.values_mut().for_each(|account| account.is_restored = true);
    }

    pub(crate) fn resume_accounts(&mut self) {
        Arc::make_mut(&mut self.cluster.accounts).is_restore_open = false;
    }
}
