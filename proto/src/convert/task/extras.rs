//! Stores the `Extras` of a service's task in its encoded message, and reads them.

use std::collections::BTreeSet;

use prost::{DecodeError, Message as _};
use resources::types::raw_message::RawMessage;

use crate::holdfast::task::{Extended, Extras, file};

impl Extras {
    /// Returns the extras of an encoded `TaskInfo`, if it has any.
    ///
    /// # Errors
    /// Fails if the message is malformed.
    pub fn of(task: &RawMessage) -> Result<Option<Self>, DecodeError> {
        Extended::decode(task.as_bytes()).map(|extended| extended.extras)
    }

    /// Returns an encoded `TaskInfo` with these extras.
    #[must_use]
    pub fn appended_to(self, task: &RawMessage) -> RawMessage {
        [task.as_bytes(), &Extended { extras: Some(self) }.encode_to_vec()].concat().into()
    }

    /// Returns the names of all secrets that the task needs.
    #[must_use]
    pub fn secrets(&self) -> BTreeSet<&str> {
        let companions = self.init.iter().chain(&self.sidecars).flat_map(|it| &it.secret_env);
        let variables = self.secret_env.iter().chain(companions).map(|(_, name)| name);
        let files = self.files.iter().filter_map(|it| match it.source.as_ref()? {
            file::Source::Secret(name) => Some(name),
            file::Source::Content(_) => None,
        });
        variables.chain(files).map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::task::{message, without_resources};
    use crate::mesos::v1;

    #[test]
    fn extras_that_a_framework_sends_are_dropped() {
        let task_id = v1::TaskId { value: "t".to_owned() };
        let plain = v1::TaskInfo { task_id, ..Default::default() }.encode_to_vec().into();
        let extras = Extras { capabilities: vec!["IPC_LOCK".to_owned()], ..Extras::default() };
        let extended = extras.clone().appended_to(&plain);
        assert_eq!(Extras::of(&extended), Ok(Some(extras)));
        let stored = without_resources(message(extended.as_bytes())).unwrap().wire;
        assert_eq!((Extras::of(&stored), stored), (Ok(None), plain));
    }
}
