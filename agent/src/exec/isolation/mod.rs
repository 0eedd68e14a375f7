//! Cgroups, mounts and the container runtime.
