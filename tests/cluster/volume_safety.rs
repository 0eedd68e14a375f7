//! Volumes keep their identity and data through restores and full disks.
