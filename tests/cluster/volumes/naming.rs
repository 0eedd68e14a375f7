//! Tests: how commands name volumes and reservations.
