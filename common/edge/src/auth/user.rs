//! The user of a task, written as in Docker: `user[:group]`, each a name or a number. Masters and
//! agents share this parser, so that they agree on which users are root.

/// The user as which the packages run a master. It owns the keys and the Raft log.
pub const MASTER_USER: &str = "holdfast";

/// A user or a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Id<'a> {
    /// A name, which only the agent can resolve.
    Name(&'a str),
    /// A uid or gid.
    Number(u32),
}

/// A user with an optional group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UserSpec<'a> {
    /// The user.
    pub user: Id<'a>,
    /// The group that replaces the user's own.
    pub group: Option<Id<'a>>,
}

impl<'a> UserSpec<'a> {
    /// Parses `user[:group]`.
    ///
    /// # Errors
    /// Returns the rest of a sentence whose subject is the text.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        let id = |part: &'a str| {
            if part.is_empty() || part.contains(':') {
                return Err("is neither USER nor USER:GROUP");
            }
            if !part.trim_start_matches(['+', '-']).bytes().all(|byte| byte.is_ascii_digit()) {
                return Ok(Id::Name(part));
            }
            let number = part.parse().ok().filter(|number| *number != u32::MAX);
            number.map(Id::Number).ok_or("has an id outside 0 to 4294967294")
        };
        let (user, group) = text.split_once(':').map_or((text, None), |it| (it.0, Some(it.1)));
        Ok(Self { user: id(user)?, group: group.map(id).transpose()? })
    }

    /// Returns whether the user is root. Agents refuse any other name for the uid 0.
    #[must_use]
    pub fn is_root(self) -> bool {
        matches!(self.user, Id::Name("root") | Id::Number(0))
    }

    /// Returns whether it names the masters' user or group. Only an agent can find their ids.
    #[must_use]
    pub fn is_of_masters(self) -> bool {
        [Some(self.user), self.group].contains(&Some(Id::Name(MASTER_USER)))
    }
}

/// Returns whether the text is a way to write root.
#[must_use]
pub fn is_root(text: &str) -> bool {
    UserSpec::parse(text).is_ok_and(UserSpec::is_root)
}

/// Returns whether a user in an ACL rule covers the user of a task. With `is_cautious`, a name
/// covers every uid that it may stand for on some agent.
pub(super) fn covers(listed: &str, user: &str, is_cautious: bool) -> bool {
    let (Ok(rule), Ok(task)) = (UserSpec::parse(listed), UserSpec::parse(user)) else {
        return listed == user;
    };
    let is_same = match (rule.user, task.user) {
        _ if rule.is_root() || task.is_root() => rule.is_root() == task.is_root(),
        (Id::Name(_), Id::Number(_)) => is_cautious,
        (listed, user) => listed == user,
    };
    is_same && (rule.group.is_none() || rule.group == task.group)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{Acls, Action};

    #[test]
    fn no_spelling_of_a_user_passes_a_rule_against_it() {
        for (denied, users, may_run) in [
            ("root", "root 0 00 +0 0:7 root:staff", false),
            ("root", "ann 1000 1000:0", true),
            ("0", "root", false),
            ("ann", "ann ann:staff 1000", false),
            ("ann", "bob 0", true),
        ] {
            let rule =
                serde_json::json!({"principals": {"type": "NONE"}, "users": {"values": [denied]}});
            let acls = Acls::parse(&format!(r#"{{"run_tasks": [{rule}]}}"#)).unwrap();
            for user in users.split(' ') {
                assert_eq!(acls.may(Action::RunTask, Some("p"), Some(user)), may_run, "{user}");
            }
        }
        for invalid in [":0", "0:", "a:b:c", "-0", "-1", "4294967295", "4294967296"] {
            assert!(UserSpec::parse(invalid).is_err(), "{invalid}");
        }
    }
}
