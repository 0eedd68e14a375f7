//! Pulls, caches and collects images.
