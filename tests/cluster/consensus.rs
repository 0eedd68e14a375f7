//! Consensus under damaged files, removed masters and peer authentication.
