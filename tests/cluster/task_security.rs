//! Tasks run as the right user, with only their own files and environment.
