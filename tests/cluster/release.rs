//! Data written by the released version opens whole.
