//! Security.

mod acls;
pub(crate) mod audit;
pub(crate) mod authz;
mod bad_input;
mod fuzz;
mod permission_matrix;
