//! Agents.

mod frameworks;
mod identity;
mod reconcile;
mod resource_release;
mod task_groups;
mod task_security;
mod unavailable_volumes;
mod volume_safety;
mod volumes;
