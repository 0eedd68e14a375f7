//! The record of a volume: its copies, which of them is current, whether its data is lost, and who
//! uses it. It is the same for frameworks, files and services. The planner, the trash, jobs,
//! adoption and advice ask it, and `tests/tidy/volumes.rs` keeps them from reading its parts.
//!
//! Only a copy's tag and a volume's loss are stored for it. The state of a copy is derived from the
//! safeguards, the locks of jobs, the holds of a restore and the agent's report:
//!
//! | State | Entered by | Left by |
//! |---|---|---|
//! | Filling | A job creates it | Its switch: Current. Its failure: Trashed |
//! | Current | CREATE, which gives a new uid, or a switch | Any row below, or a DESTROY |
//! | Lost | Its directory is missing | The disk returns: Current. It is removed: a loss |
//! | Superseded | A recovery replaces it | An operator's choice: Current or Trashed |
//! | Trashed | A switch, or a grace period | `volume restore`: Current. Its deadline, by the gate |
//! | InDoubt | The masters are restored | The stamps, or an operator: Current or Trashed |
//! | A loss | The current copy goes while unusable | A copy becomes Current, or a confirmation |
//!
//! - `tags.rs`: the uid and history of each copy
//! - `state.rs`: the state of one copy
//! - `record.rs`: joins the copies of a volume
//! - `lineage.rs`: relates copies by locks and labels, where they have no uid
//! - `gate.rs`: decides whether a copy may be destroyed, or come back from the trash
//! - `losses.rs`: the volumes whose loss nobody has confirmed
//! - `changes.rs`: updates the records after each command, and derives their events
//! - `upgrade.rs`: gives the volumes of an earlier release their records

mod changes;
mod gate;
mod lineage;
pub(crate) mod losses;
mod record;
mod state;
pub(crate) mod tags;
mod upgrade;

pub use self::gate::SuccessorFault;
pub use self::record::{User, VolumeCopy, VolumeRecord};
pub use crate::values::{CopyChange, CopyState, Doubt, Loss, LossCause};
