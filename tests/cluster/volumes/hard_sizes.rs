//! Tests: volumes on ext4 images.
