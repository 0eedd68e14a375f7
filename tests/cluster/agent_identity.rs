//! Agents keep their identity and data when masters are replaced, rolled back or rebuilt.
